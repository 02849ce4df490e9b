//! Removes the empty data segments that Wizer leaves in the place of the original segments.
//!
//! Go's linker writes up to 100,000 segments, which is also the most that a valid module can have. Wizer adds its own segments
//! after them.

use wasm_encoder::{ComponentSectionId, DataSection, RawSection, SectionId};
use wasmparser::{BinaryReader, BinaryReaderError, DataKind, DataSectionReader, Operator, Parser, Payload};

use crate::component::indices;
use crate::component::rewrite::sections;

/// Returns the component without the empty segments of its outermost modules.
pub(super) fn without_empty_segments(component: &[u8]) -> Result<Vec<u8>, BinaryReaderError> {
    let mut output = wasm_encoder::Component::new();
    for (id, data) in sections(component)? {
        let is_module = id == ComponentSectionId::CoreModule as u8;
        if is_module && !refers_to_segments(data)? {
            output.section(&RawSection {
                id,
                data: &of_module(data)?,
            });
        } else {
            output.section(&RawSection { id, data });
        }
    }
    Ok(output.finish())
}

fn refers_to_segments(module: &[u8]) -> Result<bool, BinaryReaderError> {
    let mut has_count = false;
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::DataCountSection { .. } => has_count = true,
            // Only a module with a data count can contain such instructions.
            Payload::CodeSectionEntry(body) if has_count => {
                for operator in body.get_operators_reader()? {
                    if matches!(operator?, Operator::MemoryInit { .. } | Operator::DataDrop { .. }) {
                        return Ok(true);
                    }
                }
            }
            _ => {}
        }
    }
    Ok(false)
}

fn of_module(module: &[u8]) -> Result<Vec<u8>, BinaryReaderError> {
    let mut output = wasm_encoder::Module::new();
    for (id, data) in sections(module)? {
        if id == SectionId::Data as u8 {
            let mut kept = DataSection::new();
            for segment in DataSectionReader::new(BinaryReader::new(data, 0))? {
                let segment = segment?;
                if !matches!(segment.kind, DataKind::Passive) {
                    kept.raw(&data[indices(segment.range)]);
                }
            }
            output.section(&kept);
        } else if id != SectionId::DataCount as u8 {
            output.section(&RawSection { id, data });
        }
    }
    Ok(output.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_keep_their_numbers_if_an_instruction_refers_to_them() {
        let component = |fields: &str| {
            let text =
                format!(r#"(component (core module (memory 1) {fields} (data (i32.const 8) "kept")))"#);
            wat::parse_str(text).unwrap()
        };
        let with_reference = component(
            r#"(data "") (data "x") (func (memory.init 1 (i32.const 0) (i32.const 0) (i32.const 1)))"#,
        );
        assert_eq!(without_empty_segments(&with_reference).unwrap(), with_reference);
        assert_eq!(
            without_empty_segments(&component(r#"(data "") (data "")"#)).unwrap(),
            component("")
        );
    }
}
