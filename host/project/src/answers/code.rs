//! The core module of a fake: functions that compare their arguments with constants, and return constants.

use std::borrow::Cow;

use wasm_encoder::{
    BlockType, CodeSection, ConstExpr, DataSection, ExportKind, ExportSection, Function, FunctionSection,
    GlobalSection, GlobalType, InstructionSink, MemArg, MemArgTarget, MemorySection, MemoryType, Module,
    NameMap, NameSection, TypeSection, ValType,
};
use wit_parser::abi::{AbiVariant, WasmSignature, WasmType};
use wit_parser::{Resolve, WorldId};

use super::Export;
use super::layout::{Cell, Cells, Layout, Place};

/// The pages of 64 KiB after the results, for the arguments of a call. They cost memory only once they are written.
const ARGUMENT_PAGES: u64 = 1_024;
/// The largest alignment of any type.
const ALIGNMENT: usize = 8;

pub(super) fn module(resolve: &Resolve, world: WorldId, functions: &[Export<'_>]) -> anyhow::Result<Vec<u8>> {
    let mut types = TypeSection::new();
    let mut declared = FunctionSection::new();
    let mut code = CodeSection::new();
    let mut exports = ExportSection::new();
    let mut names = NameMap::new();
    let mut define = |name: &str, params: &[WasmType], results: &[WasmType], body: Function| {
        let index = code.len();
        types
            .ty()
            .function(params.iter().map(core_type), results.iter().map(core_type));
        declared.function(index);
        code.function(&body);
        exports.export(name, ExportKind::Func, index);
        // The function traps only if no answer matches, and the log then shows this name in the backtrace.
        names.append(index, &format!("the fake has no answer for this call of {name}"));
    };

    let layout = Layout::new(resolve, world)?;
    let mut data = Vec::new();
    define("cabi_realloc", &[WasmType::I32; 4], &[WasmType::I32], allocator());
    for export in functions {
        let signature = resolve.wasm_signature(world, AbiVariant::GuestExport, export.function);
        let body = body(&layout, export, &signature, &mut data);
        define(
            &format!("{}#{}", export.interface, export.function.name),
            &signature.params,
            &signature.results,
            body,
        );
    }

    let minimum = data.len().div_ceil(1 << 16) as u64 + ARGUMENT_PAGES;
    let memory = MemoryType {
        minimum,
        maximum: None,
        memory64: false,
        shared: false,
        page_size_log2: None,
    };
    let free = GlobalType {
        val_type: ValType::I32,
        mutable: true,
        shared: false,
    };

    let mut module = Module::new();
    let mut name_section = NameSection::new();
    name_section.functions(&names);
    module
        .section(&types)
        .section(&declared)
        .section(MemorySection::new().memory(memory))
        .section(GlobalSection::new().global(free, &ConstExpr::i32_const(data.len() as i32)))
        .section(exports.export("memory", ExportKind::Memory, 0))
        .section(&code)
        .section(DataSection::new().active(0, &ConstExpr::i32_const(0), data))
        .section(&name_section);
    Ok(module.finish())
}

fn core_type(ty: &WasmType) -> ValType {
    match ty {
        WasmType::I32 | WasmType::Pointer | WasmType::Length => ValType::I32,
        WasmType::I64 | WasmType::PointerOrI64 => ValType::I64,
        WasmType::F32 => ValType::F32,
        WasmType::F64 => ValType::F64,
    }
}

/// Generates a bump allocator, which returns the first free address and advances it by the size in its last parameter.
fn allocator() -> Function {
    let mut function = Function::new([]);
    let mask = ALIGNMENT as i32 - 1;
    let mut code = function.instructions();
    code.global_get(0).global_get(0).local_get(3).i32_add();
    code.i32_const(mask).i32_add().i32_const(!mask).i32_and();
    code.global_set(0).end();
    function
}

fn body(layout: &Layout<'_>, export: &Export<'_>, signature: &WasmSignature, data: &mut Vec<u8>) -> Function {
    let mut function = Function::new([]);
    let mut code = function.instructions();
    for answer in &export.answers {
        code.block(BlockType::Empty);
        let types = export.function.params.iter().map(|param| &param.ty);
        let cells = layout.fields(
            types,
            answer.arguments.iter().flatten().map(Cow::Borrowed),
            Place::default(),
        );
        let pointers = Vec::from_iter(signature.indirect_params.then(Place::default));
        compare(&mut code, &signature.params, &pointers, &cells);

        if let (Some(ty), Some(value), [result]) =
            (&export.function.result, &answer.result, &signature.results[..])
        {
            let cells = layout.cells(ty, value, Place::default());
            let bits = match cells[..] {
                [(_, Cell::Number { bits, .. })] if !signature.retptr => bits,
                _ => store(data, &cells, layout.size(ty)),
            };
            match core_type(result) {
                ValType::I32 => code.i32_const(bits as i32),
                ValType::F32 => code.f32_const(f32::from_bits(bits as u32).into()),
                ValType::F64 => code.f64_const(f64::from_bits(bits).into()),
                _ => code.i64_const(bits as i64),
            };
        }

        code.return_().end();
    }

    code.unreachable().end();
    function
}

/// Emits code that leaves the current block at the first cell that differs from the arguments. The cells are reached
/// through the chain of `pointers`, which begins at a parameter.
fn compare(code: &mut InstructionSink<'_>, params: &[WasmType], pointers: &[Place], cells: &Cells) {
    for (place, cell) in cells {
        let path = [pointers, &[*place]].concat();
        match cell {
            Cell::Pointer { cells, .. } => compare(code, params, &path, cells),
            Cell::Number { bits, len } => {
                code.local_get(path[0].param as u32);
                match core_type(&params[path[0].param]) {
                    ValType::I32 => code.i64_extend_i32_u(),
                    ValType::F32 => code.i32_reinterpret_f32().i64_extend_i32_u(),
                    ValType::F64 => code.i64_reinterpret_f64(),
                    _ => code,
                };
                for place in &path[1..] {
                    code.i32_wrap_i64().i64_load(MemArg {
                        offset: place.offset as u64,
                        align: 0,
                        target: MemArgTarget::Memory(0),
                        ordering: None,
                    });
                }
                // The shift drops the bytes that follow the cell.
                code.i64_const(*bits as i64)
                    .i64_xor()
                    .i64_const(64 - 8 * *len as i64)
                    .i64_shl();
                code.i64_const(0).i64_ne().br_if(0);
            }
        }
    }
}

/// Appends `len` bytes that contain `cells`, followed by the data that the cells point to. Returns the address of the
/// bytes.
fn store(data: &mut Vec<u8>, cells: &Cells, len: usize) -> u64 {
    let start = data.len();
    data.resize(start + len.next_multiple_of(ALIGNMENT), 0);
    for (place, cell) in cells {
        let (bits, len) = match cell {
            Cell::Number { bits, len } => (*bits, *len),
            Cell::Pointer { cells, len } => (store(data, cells, *len), 4),
        };
        data[start + place.offset..][..len].copy_from_slice(&bits.to_le_bytes()[..len]);
    }
    start as u64
}
