//! Breaks a value down into the numbers that represent it in the canonical ABI, and computes the location of each
//! number.

use std::borrow::Cow;

use wasm_wave::value::Value;
use wasm_wave::wasm::WasmValue as _;
use wit_parser::abi::{FlatTypes, WasmType};
use wit_parser::{Int, Resolve, SizeAlign, Type, TypeDefKind, WorldId};

/// The location of a part of a value, both as an index into a function's flat parameters and as an offset in memory.
#[derive(Clone, Copy, Default)]
pub(super) struct Place {
    pub(super) param: usize,
    pub(super) offset: usize,
}

pub(super) enum Cell {
    /// The lowest `len` bytes of `bits`.
    Number { bits: u64, len: usize },
    /// The address of `len` bytes with these cells.
    Pointer { cells: Cells, len: usize },
}

/// The cells of a value. Discriminants and lengths come before the cells that depend on them.
pub(super) type Cells = Vec<(Place, Cell)>;

pub(super) struct Layout<'r> {
    resolve: &'r Resolve,
    world: WorldId,
    sizes: SizeAlign,
}

fn number(at: Place, bits: u64, len: usize) -> (Place, Cell) {
    (at, Cell::Number { bits, len })
}

impl Place {
    fn plus(self, params: usize, bytes: usize) -> Self {
        Self {
            param: self.param + params,
            offset: self.offset + bytes,
        }
    }
}

impl<'r> Layout<'r> {
    pub(super) fn new(resolve: &'r Resolve, world: WorldId) -> anyhow::Result<Self> {
        let mut sizes = SizeAlign::default();
        sizes.fill(resolve, world)?;
        Ok(Self {
            resolve,
            world,
            sizes,
        })
    }

    pub(super) fn size(&self, ty: &Type) -> usize {
        self.sizes.size(ty).size_wasm32()
    }

    /// The cells of a value that was parsed as `ty`.
    pub(super) fn cells(&self, ty: &Type, value: &Value, at: Place) -> Cells {
        let bits = match ty {
            Type::Bool => value.unwrap_bool().into(),
            Type::U8 => value.unwrap_u8().into(),
            Type::U16 => value.unwrap_u16().into(),
            Type::U32 => value.unwrap_u32().into(),
            Type::U64 => value.unwrap_u64(),
            Type::S8 => value.unwrap_s8() as u64,
            Type::S16 => value.unwrap_s16() as u64,
            Type::S32 => value.unwrap_s32() as u64,
            Type::S64 => value.unwrap_s64() as u64,
            Type::F32 => value.unwrap_f32().to_bits().into(),
            Type::F64 => value.unwrap_f64().to_bits(),
            Type::Char => value.unwrap_char().into(),
            Type::String => {
                return self.list(
                    &Type::U8,
                    value
                        .unwrap_string()
                        .bytes()
                        .map(|byte| Cow::Owned(Value::make_u8(byte))),
                    at,
                );
            }
            Type::Id(id) => return self.defined(&self.resolve.types[*id].kind, self.size(ty), value, at),
            Type::ErrorContext => return Cells::new(),
        };
        vec![number(at, bits, self.size(ty))]
    }

    fn defined(&self, kind: &TypeDefKind, size: usize, value: &Value, at: Place) -> Cells {
        match kind {
            TypeDefKind::Type(ty) => self.cells(ty, value, at),
            TypeDefKind::List(ty) => self.list(ty, value.unwrap_list(), at),
            TypeDefKind::Tuple(tuple) => self.fields(&tuple.types, value.unwrap_tuple(), at),
            TypeDefKind::Record(record) => self.fields(
                record.fields.iter().map(|field| &field.ty),
                value.unwrap_record().map(|(_, field)| field),
                at,
            ),
            TypeDefKind::Flags(all) => {
                let set = value
                    .unwrap_flags()
                    .filter_map(|name| all.flags.iter().position(|flag| flag.name == name));
                vec![number(at, set.fold(0, |bits, bit| bits | 1 << bit), size)]
            }
            TypeDefKind::Enum(all) => {
                let case = all.cases.iter().position(|case| case.name == value.unwrap_enum());
                vec![number(at, case.unwrap_or_default() as u64, size)]
            }
            TypeDefKind::Option(ty) => {
                let payload = value.unwrap_option();
                self.case(Int::U8, &[None, Some(*ty)], payload.is_some().into(), payload, at)
            }
            TypeDefKind::Result(types) => {
                let result = value.unwrap_result();
                self.case(
                    Int::U8,
                    &[types.ok, types.err],
                    result.is_err().into(),
                    result.unwrap_or_else(|error| error),
                    at,
                )
            }
            TypeDefKind::Variant(all) => {
                let (name, payload) = value.unwrap_variant();
                let types: Vec<_> = all.cases.iter().map(|case| case.ty).collect();
                self.case(
                    all.tag(),
                    &types,
                    all.cases
                        .iter()
                        .position(|case| case.name == name)
                        .unwrap_or_default(),
                    payload,
                    at,
                )
            }
            // Calls between actors have no other types.
            _ => Cells::new(),
        }
    }

    /// The cells of a record, a tuple, or the arguments of a call.
    pub(super) fn fields<'t, 'v>(
        &self,
        types: impl IntoIterator<Item = &'t Type>,
        values: impl Iterator<Item = Cow<'v, Value>>,
        at: Place,
    ) -> Cells {
        // With more than this many parameters, all are passed in memory, so their count does not matter.
        let mut params = [WasmType::I32; Resolve::MAX_FLAT_PARAMS];
        let mut params = FlatTypes::new(&mut params);
        let mut cells = Cells::new();
        for ((offset, ty), value) in self.sizes.field_offsets(types).into_iter().zip(values) {
            cells.extend(self.cells(ty, &value, at.plus(params.to_vec().len(), offset.size_wasm32())));
            self.resolve.push_flat(self.world, ty, &mut params);
        }
        cells
    }

    fn list<'v>(&self, ty: &Type, items: impl Iterator<Item = Cow<'v, Value>>, at: Place) -> Cells {
        let mut cells = Cells::new();
        let mut count = 0;
        for item in items {
            cells.extend(self.cells(ty, &item, Place::default().plus(0, count * self.size(ty))));
            count += 1;
        }
        vec![
            number(at.plus(1, 4), count as u64, 4),
            (
                at,
                Cell::Pointer {
                    cells,
                    len: count * self.size(ty),
                },
            ),
        ]
    }

    fn case(
        &self,
        tag: Int,
        types: &[Option<Type>],
        case: usize,
        payload: Option<Cow<'_, Value>>,
        at: Place,
    ) -> Cells {
        // A component has at most 10,000 cases.
        let mut cells = vec![number(at, case as u64, if tag == Int::U8 { 1 } else { 2 })];
        if let (Some(ty), Some(payload)) = (&types[case], payload) {
            let offset = self.sizes.payload_offset(tag, types.iter().map(Option::as_ref));
            cells.extend(self.cells(ty, &payload, at.plus(1, offset.size_wasm32())));
        }
        cells
    }
}
