//! Lets a rewritten component import its memory and the initial values of its variables from a [memory module](memory_module).
//!
//! The module's instance must precede all others, so the indices of core modules and core instances grow by one. The start function of a
//! last instance passes the values to the modules that have variables. Nothing else can run before it, because a restorable component has no
//! start function of its own.

use wasm_encoder::{
    CodeSection, ComponentImportSection, ComponentSectionId, ComponentTypeRef, CoreTypeSection, Encode as _,
    EntityType, Function, FunctionSection, ImportSection, InstanceSection, MemoryType, ModuleArg,
    ModuleSection, ModuleType, RawSection, StartSection, TypeSection, ValType,
};
use wasmparser::{BinaryReader, ComponentAlias, Instance, InstanceSectionReader};

use super::module::{INITIALIZE, MEMORY};
use super::{NotRestorable, sections};
use crate::component::memory_module::{self, NUMBER, PAGES};

/// The index of the imported module, and of its instance.
const IMPORTED: u32 = 0;

/// The core instances that need the memory module, by their indices in the rewritten component.
pub(super) struct Wiring {
    /// The instance whose module has defined the memory.
    pub(super) owner: u32,
    /// The type under which that module imports the memory.
    pub(super) memory: MemoryType,
    /// The number of variables in all modules.
    pub(super) variables: usize,
    /// The instances that export [`INITIALIZE`], each with the numbers of its variables.
    pub(super) initialized: Vec<(u32, std::ops::Range<usize>)>,
}

/// Returns `component` with the import of its memory module.
pub(super) fn import_memory(component: &[u8], wiring: &Wiring) -> Result<Vec<u8>, NotRestorable> {
    let mut output = wasm_encoder::Component::new();
    let mut types = CoreTypeSection::new();
    types.ty().module(&wiring.module_type());
    output
        .section(&types)
        .section(ComponentImportSection::new().import(memory_module::IMPORT, ComponentTypeRef::Module(0)))
        .section(InstanceSection::new().instantiate(IMPORTED, [] as [(&str, ModuleArg); 0]));

    let mut modules = 1;
    let mut instances = 0;
    for (id, data) in sections(component)? {
        if id == ComponentSectionId::CoreInstance as u8 {
            let section = InstanceSectionReader::new(BinaryReader::new(data, 0))?;
            let first = instances;
            instances += section.count();
            output.section(&shifted_instances(section, wiring.owner.checked_sub(first))?);
        } else if id == ComponentSectionId::Alias as u8 {
            let data = &shifted_aliases(data)?;
            output.section(&RawSection { id, data });
        } else {
            modules += u32::from(id == ComponentSectionId::CoreModule as u8);
            output.section(&RawSection { id, data });
        }
    }

    let initialized = wiring.initialized.iter();
    let arguments =
        initialized.map(|(instance, _)| (instance.to_string(), ModuleArg::Instance(instance + 1)));
    let arguments = arguments.chain([(MEMORY.to_owned(), ModuleArg::Instance(IMPORTED))]);
    output
        .section(&ModuleSection(&wiring.initializer()))
        .section(InstanceSection::new().instantiate(modules, Vec::from_iter(arguments)));
    Ok(output.finish())
}

/// Returns the section with the new indices. The instance at the position `owner` gets the memory.
fn shifted_instances(
    section: InstanceSectionReader<'_>,
    owner: Option<u32>,
) -> Result<InstanceSection, NotRestorable> {
    let mut output = InstanceSection::new();
    for (position, instance) in (0..).zip(section) {
        match instance? {
            Instance::Instantiate { module_index, args } => {
                let own = args
                    .iter()
                    .map(|arg| (arg.name, ModuleArg::Instance(arg.index + 1)));
                let memory = (owner == Some(position)).then_some((MEMORY, ModuleArg::Instance(IMPORTED)));
                output.instantiate(module_index + 1, Vec::from_iter(own.chain(memory)));
            }
            Instance::FromExports(exports) => {
                let exports = exports
                    .iter()
                    .map(|export| Ok((export.name, export_kind(export.kind)?, export.index)));
                output.export_items(exports.collect::<Result<Vec<_>, NotRestorable>>()?);
            }
        }
    }
    Ok(output)
}

fn export_kind(kind: wasmparser::ExternalKind) -> Result<wasm_encoder::ExportKind, NotRestorable> {
    use wasm_encoder::ExportKind;
    use wasmparser::ExternalKind;

    Ok(match kind {
        ExternalKind::Func => ExportKind::Func,
        ExternalKind::Table => ExportKind::Table,
        ExternalKind::Memory => ExportKind::Memory,
        ExternalKind::Global => ExportKind::Global,
        ExternalKind::Tag => ExportKind::Tag,
        ExternalKind::FuncExact => return Err(NotRestorable::Invalid),
    })
}

/// Returns the contents of a section of aliases with the new indices.
fn shifted_aliases(section: &[u8]) -> Result<Vec<u8>, NotRestorable> {
    /// The bytes that give the sort of a core export and the kind of its target.
    const HEAD_LEN: usize = 3;

    let mut reader = BinaryReader::new(section, 0);
    let mut output = Vec::new();
    reader.read_var_u32()?.encode(&mut output);

    while !reader.eof() {
        let start = reader.original_position() as usize;
        if let ComponentAlias::CoreInstanceExport {
            instance_index, name, ..
        } = reader.read()?
        {
            output.extend_from_slice(&section[start..][..HEAD_LEN]);
            (instance_index + 1).encode(&mut output);
            name.encode(&mut output);
        } else {
            output.extend_from_slice(&section[start..reader.original_position() as usize]);
        }
    }
    Ok(output)
}

impl Wiring {
    /// The names of the numbers that the memory module exports. The size of the memory is the last of them.
    fn numbers(&self) -> impl Iterator<Item = String> {
        let variables = (0..self.variables).map(|number| number.to_string());
        variables.chain([PAGES.to_owned()])
    }

    fn module_type(&self) -> ModuleType {
        let mut ty = ModuleType::new();
        ty.export(memory_module::MEMORY, EntityType::Memory(self.memory));
        for name in self.numbers() {
            ty.export(&name, EntityType::Global(NUMBER));
        }
        ty
    }

    /// Builds the module whose start function initializes the other instances.
    fn initializer(&self) -> wasm_encoder::Module {
        let mut imports = ImportSection::new();
        for name in self.numbers() {
            imports.import(MEMORY, &name, NUMBER);
        }

        let mut types = TypeSection::new();
        let mut start = Function::new([]);
        for (function, (instance, variables)) in (0..).zip(&self.initialized) {
            types.ty().function(vec![ValType::I32; 1 + variables.len()], []);
            imports.import(&instance.to_string(), INITIALIZE, EntityType::Function(function));
            for global in [self.variables].into_iter().chain(variables.clone()) {
                start.instructions().global_get(global as u32);
            }
            start.instructions().call(function);
        }
        start.instructions().end();

        let function_index = types.len();
        types.ty().function([], []);
        let mut module = wasm_encoder::Module::new();
        module
            .section(&types)
            .section(&imports)
            .section(FunctionSection::new().function(function_index))
            .section(&StartSection { function_index })
            .section(CodeSection::new().function(&start));
        module
    }
}
