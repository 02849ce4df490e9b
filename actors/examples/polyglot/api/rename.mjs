// The name of an export must be an identifier in AssemblyScript, so this transform renames the handler afterwards.
export default class {
  afterCompile(module) {
    const { value } = this.binaryen.getExportInfo(module.getExport('handle'));
    module.removeExport('handle');
    module.addFunctionExport(value, 'wasi:http/incoming-handler@0.2.10#handle');
  }
}
