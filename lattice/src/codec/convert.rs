//! Gives values the types of their receiver, after [`Fit`](super::Fit) has found that the sender's types fit.
//!
//! The outcome equals that of encoding the values and reading them with [`decode_converted`](super::decode_converted).
//! Strings and bytes stay where they are.

use super::error::At as _;
use super::{CodecError, ERR, Fields, Limits, OK, Problem, Type, Value};

/// Converts the arguments or the result of a call to `types`, and returns how many values the receiver has no place for.
/// `root` names the values in errors.
///
/// # Errors
/// A value has a case or a flag that the receiver lacks, or the added fields exceed the limit on memory.
pub fn convert(root: &'static str, types: &[Type], values: &mut Vec<Value>) -> Result<u64, CodecError> {
    let mut converter = Converter {
        dropped: 0,
        added_bytes: 0,
    };
    values
        .iter()
        .skip(types.len())
        .for_each(|value| converter.count_dropped(value));
    values.resize(types.len(), Value::Option(None));
    converter
        .each(types.iter(), values)
        .map_err(|error| error.under(root))?;
    Ok(converter.dropped)
}

struct Converter {
    dropped: u64,
    added_bytes: usize,
}

impl Converter {
    fn count_dropped(&mut self, value: &Value) {
        self.dropped += u64::from(!matches!(value, Value::Option(None)));
    }

    fn each<'t>(
        &mut self,
        types: impl Iterator<Item = &'t Type>,
        values: &mut [Value],
    ) -> Result<(), CodecError> {
        types
            .zip(values)
            .enumerate()
            .try_for_each(|(at, (ty, value))| self.value(ty, value).at(at))
    }

    fn value(&mut self, ty: &Type, value: &mut Value) -> Result<(), CodecError> {
        let unknown = |name: &String| CodecError::from(Problem::Case(name.clone()));
        match (ty, value) {
            (Type::List(element), Value::List(values)) => self.each(std::iter::repeat(&**element), values),
            (Type::Tuple(types), Value::Tuple(values)) => self.each(types.iter(), values),
            (Type::Option(ty), Value::Option(Some(value))) => self.value(ty, value).at(0),
            (Type::Result { ok: Some(ty), .. }, Value::Result(Ok(Some(value)))) => {
                self.value(ty, value).in_field(OK)
            }
            (Type::Result { err: Some(ty), .. }, Value::Result(Err(Some(value)))) => {
                self.value(ty, value).in_field(ERR)
            }
            (Type::Record(fields), Value::Record(values)) => self.record(fields, values),
            (Type::Variant(cases), Value::Variant(name, payload)) => {
                match (
                    cases.at(cases.find(name).ok_or_else(|| unknown(name))?).1,
                    payload,
                ) {
                    (Some(ty), Some(value)) => self.value(ty, value).in_field(name),
                    _ => Ok(()),
                }
            }
            (Type::Enum(cases), Value::Enum(name)) => cases.find(name).map(drop).ok_or_else(|| unknown(name)),
            (Type::Flags(flags), Value::Flags(set)) => {
                if let Some(at) = set.iter().position(|name| flags.find(name).is_none()) {
                    return Err(unknown(&set[at])).at(at);
                }
                set.sort_by_key(|name| flags.find(name));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn record(&mut self, fields: &Fields<Type>, values: &mut Vec<(String, Value)>) -> Result<(), CodecError> {
        if !fields
            .iter()
            .map(|(name, _)| name)
            .eq(values.iter().map(|(name, _)| name))
        {
            let mut placed = vec![None; fields.len()];
            for field in values.drain(..) {
                match fields.find(&field.0) {
                    Some(at) => placed[at] = Some(field),
                    None => self.count_dropped(&field.1),
                }
            }
            let all = placed.into_iter().zip(fields.iter());
            *values = all
                .map(|(field, (name, _))| field.map_or_else(|| self.missing(name), Ok))
                .collect::<Result<_, _>>()?;
        }
        // In the order of the wire, a local call and a remote call report the same error.
        fields.sorted().iter().try_for_each(|&at| {
            let (name, ty) = fields.at(at);
            self.value(ty, &mut values[at].1).in_field(name)
        })
    }

    fn missing(&mut self, name: &str) -> Result<(String, Value), Problem> {
        let max = Limits::default().memory;
        self.added_bytes += size_of::<(String, Value)>() + name.len();
        if self.added_bytes > max {
            return Err(Problem::TooLarge(max));
        }
        Ok((name.to_owned(), Value::Option(None)))
    }
}
