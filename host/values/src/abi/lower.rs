//! Writes values into a guest, by the canonical ABI. A value that does not have the guest's type is an error.

use wasmtime::component::__internal::wasmtime_environ::component::VariantInfo;
use wasmtime::component::__internal::{InterfaceType, LowerContext};
use wasmtime::{Result, ValRaw};
use weft_lattice::codec::Value;

use super::{Place, len_of, lower_slice};
use crate::ValueError::Mismatch;

/// Writes the members of the tuple `ty` as core values. If `flat` is too short for them, it gets their address instead.
pub(super) fn to_flat<T>(
    cx: &mut LowerContext<'_, T>,
    ty: InterfaceType,
    values: &[Value],
    flat: &mut [ValRaw],
) -> Result<()> {
    let is_direct = len_of(cx.types, &ty) <= flat.len();
    let mut writer = Writer { cx, flat };
    if is_direct {
        return writer.tuple(ty, values, Place::Flat(0));
    }
    let address = writer.allocate(ty, 1)?;
    writer.bits(Place::Flat(0), 4, address as u64)?;
    writer.tuple(ty, values, Place::Memory(address))
}

/// Writes the members of the tuple `ty` at an address that wasmtime has checked.
pub(super) fn to_memory<T>(
    cx: &mut LowerContext<'_, T>,
    ty: InterfaceType,
    values: &[Value],
    address: usize,
) -> Result<()> {
    Writer { cx, flat: &mut [] }.tuple(ty, values, Place::Memory(address))
}

struct Writer<'w, 'a, T: 'static> {
    cx: &'w mut LowerContext<'a, T>,
    /// Starts with zeros, which the unused core values of a variant must have.
    flat: &'w mut [ValRaw],
}

impl<T> Writer<'_, '_, T> {
    fn value(&mut self, ty: InterfaceType, value: &Value, mut place: Place) -> Result<()> {
        let types = self.cx.types;
        match (ty, value) {
            (InterfaceType::String, Value::String(text)) => {
                let slice = lower_slice(self.cx, ty, text)?;
                self.slice(place, slice)
            }
            (InterfaceType::List(list), Value::Bytes(bytes)) if types[list].element == InterfaceType::U8 => {
                let slice = lower_slice(self.cx, ty, bytes)?;
                self.slice(place, slice)
            }
            (InterfaceType::List(list), Value::List(values)) => {
                let element = types[list].element;
                let address = self.allocate(element, values.len())?;
                let mut next = Place::Memory(address);
                values
                    .iter()
                    .try_for_each(|value| self.value(element, value, next.next(types, &element)))?;
                self.slice(place, [address as u32, values.len() as u32])
            }

            (_, Value::Tuple(values)) => self.tuple(ty, values, place),
            (InterfaceType::Record(record), Value::Record(values)) => {
                let fields = types[record].fields.iter();
                if !fields
                    .clone()
                    .map(|field| &*field.name)
                    .eq(values.iter().map(|(name, _)| name.as_str()))
                {
                    return Err(Mismatch.into());
                }
                fields.zip(values).try_for_each(|(field, (_, value))| {
                    self.value(field.ty, value, place.next(types, &field.ty))
                })
            }

            (InterfaceType::Variant(variant), Value::Variant(name, payload)) => {
                let (at, _, ty) = types[variant].cases.get_full(name.as_str()).ok_or(Mismatch)?;
                self.case(&types[variant].info, (at, *ty), payload.as_deref(), place)
            }
            (InterfaceType::Option(option), Value::Option(payload)) => {
                let case = if payload.is_some() {
                    (1, Some(types[option].ty))
                } else {
                    (0, None)
                };
                self.case(&types[option].info, case, payload.as_deref(), place)
            }
            (InterfaceType::Result(result), Value::Result(Ok(payload))) => self.case(
                &types[result].info,
                (0, types[result].ok),
                payload.as_deref(),
                place,
            ),
            (InterfaceType::Result(result), Value::Result(Err(payload))) => self.case(
                &types[result].info,
                (1, types[result].err),
                payload.as_deref(),
                place,
            ),

            _ => self.bits(
                place,
                types.canonical_abi(&ty).size32,
                self.scalar(ty, value).ok_or(Mismatch)?,
            ),
        }
    }

    /// The bits of a value that is one core value. The upper half of a 32-bit value is zero, as a variant requires.
    fn scalar(&self, ty: InterfaceType, value: &Value) -> Option<u64> {
        let types = self.cx.types;
        let narrow = match (ty, value) {
            (InterfaceType::S64, Value::S64(number)) => return Some(*number as u64),
            (InterfaceType::U64, Value::U64(number)) => return Some(*number),
            (InterfaceType::Float64, Value::F64(number)) => return Some(number.to_bits()),
            (InterfaceType::Bool, Value::Bool(value)) => u32::from(*value),
            (InterfaceType::S8, Value::S8(number)) => *number as u32,
            (InterfaceType::U8, Value::U8(number)) => u32::from(*number),
            (InterfaceType::S16, Value::S16(number)) => *number as u32,
            (InterfaceType::U16, Value::U16(number)) => u32::from(*number),
            (InterfaceType::S32, Value::S32(number)) => *number as u32,
            (InterfaceType::U32, Value::U32(number)) => *number,
            (InterfaceType::Float32, Value::F32(number)) => number.to_bits(),
            (InterfaceType::Char, Value::Char(letter)) => u32::from(*letter),
            (InterfaceType::Enum(cases), Value::Enum(name)) => {
                types[cases].names.get_index_of(name.as_str())? as u32
            }
            (InterfaceType::Flags(flags), Value::Flags(set)) => set.iter().try_fold(0, |bits, name| {
                Some(bits | 1_u32.checked_shl(types[flags].names.get_index_of(name.as_str())? as u32)?)
            })?,
            _ => return None,
        };
        Some(narrow.into())
    }

    fn tuple(&mut self, ty: InterfaceType, values: &[Value], mut place: Place) -> Result<()> {
        let types = self.cx.types;
        match ty {
            InterfaceType::Tuple(tuple) if types[tuple].types.len() == values.len() => types[tuple]
                .types
                .iter()
                .zip(values)
                .try_for_each(|(ty, value)| self.value(*ty, value, place.next(types, ty))),
            _ => Err(Mismatch.into()),
        }
    }

    fn case(
        &mut self,
        variant: &VariantInfo,
        (at, ty): (usize, Option<InterfaceType>),
        payload: Option<&Value>,
        place: Place,
    ) -> Result<()> {
        self.bits(place, variant.size.into(), at as u64)?;
        match (ty, payload) {
            (Some(ty), Some(payload)) => self.value(ty, payload, place.payload(variant)),
            (None, None) => Ok(()),
            _ => Err(Mismatch.into()),
        }
    }

    /// Asks the guest for memory for `len` values of `ty`. wasmtime checks the address that the guest returns.
    fn allocate(&mut self, ty: InterfaceType, len: usize) -> Result<usize> {
        let abi = self.cx.types.canonical_abi(&ty);
        self.cx
            .realloc(0, 0, abi.align32, len.saturating_mul(abi.size32 as usize))
    }

    fn slice(&mut self, place: Place, [address, len]: [u32; 2]) -> Result<()> {
        self.bits(place, 4, address.into())?;
        self.bits(place.after(4), 4, len.into())
    }

    /// Writes a number that takes `size` bytes in memory.
    fn bits(&mut self, place: Place, size: u32, bits: u64) -> Result<()> {
        match place {
            Place::Flat(index) => *self.flat.get_mut(index).ok_or(Mismatch)? = ValRaw::u64(bits),
            Place::Memory(address) => {
                let bytes = self
                    .cx
                    .as_slice_mut()
                    .get_mut(address..address + size as usize)
                    .ok_or(Mismatch)?;
                bytes
                    .iter_mut()
                    .zip(bits.to_le_bytes())
                    .for_each(|(byte, new)| *byte = new);
            }
        }
        Ok(())
    }
}
