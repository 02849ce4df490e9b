//! Parses YAML into a tree of bounded size, whose values have their positions.
//!
//! This module must not know what a manifest is. An alias shares the value of its anchor, but counts toward the size
//! limit as a full copy. That also bounds the work of code that walks the tree, because a few lines of aliases can
//! expand to billions of values.

use std::borrow::Cow;
use std::collections::HashMap;
use std::rc::Rc;

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, Tag};

use super::API_VERSION;
use super::json::{Events, HalfOfPair};
use crate::fault::{Collector, FaultKind, Span};
use crate::text::excerpt;

/// The maximum size of a manifest in bytes, which is forty times the largest known manifest.
pub const TEXT_LEN_MAX: usize = 4 << 20;

/// The maximum nesting depth of lists and maps. A manifest needs six levels.
pub(crate) const DEPTH_MAX: usize = 32;

/// The maximum number of values, which take about 100 MB of memory. An alias counts as a copy of its anchor's value,
/// and a long string counts as several values.
pub(crate) const NODES_MAX: usize = 1_000_000;

/// This many bytes of a string count as one extra value, because the model copies the string for each alias.
const NODE_LEN: usize = 100;

/// The maximum length of a key in bytes, which is limited because faults quote keys. Valid keys have at most 255.
const KEY_LEN_MAX: usize = 1_024;

/// A value and its position.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) span: Span,
    pub(crate) value: Value,
    /// Number of values in it, including itself and keys.
    weight: usize,
    /// Nesting levels in it, including its own.
    height: usize,
}

#[derive(Debug)]
pub(crate) enum Value {
    /// A scalar in its source form. `plain` means that it has no quotes, so it may be a number or null.
    Scalar {
        text: String,
        plain: bool,
    },
    List(Vec<Rc<Node>>),
    Map(Vec<Entry>),
}

/// A key with its value.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) key: String,
    pub(crate) key_span: Span,
    pub(crate) node: Rc<Node>,
}

impl Node {
    /// Whether it is null: `~`, `null` or nothing at all.
    pub(crate) fn is_null(&self) -> bool {
        matches!(&self.value, Value::Scalar { text, plain: true } if is_null(text))
    }
    /// Whether it is null, or a list or map without entries.
    pub(crate) fn is_empty(&self) -> bool {
        match &self.value {
            Value::Scalar { .. } => self.is_null(),
            Value::List(items) => items.is_empty(),
            Value::Map(entries) => entries.is_empty(),
        }
    }
}

impl Node {
    /// Returns a copy of this map with its entries replaced by `entries`.
    pub(crate) fn with_entries(&self, entries: Vec<Entry>) -> Self {
        let children = || entries.iter().map(|entry| &entry.node);
        Self {
            span: self.span,
            weight: 1 + entries.len() + children().map(|node| node.weight).sum::<usize>(),
            height: 1 + children().map(|node| node.height).max().unwrap_or(0),
            value: Value::Map(entries),
        }
    }

    /// Returns a copy of this list with its items replaced by `items`.
    pub(crate) fn with_items(&self, items: Vec<Rc<Self>>) -> Self {
        Self {
            span: self.span,
            weight: 1 + items.iter().map(|node| node.weight).sum::<usize>(),
            height: 1 + items.iter().map(|node| node.height).max().unwrap_or(0),
            value: Value::List(items),
        }
    }

    /// The entry of a map with this key.
    pub(crate) fn entry(&self, key: &str) -> Option<&Entry> {
        let Value::Map(entries) = &self.value else {
            return None;
        };
        entries.iter().find(|entry| entry.key == key)
    }

    /// The text of a scalar.
    pub(crate) fn text(&self) -> Option<&str> {
        let Value::Scalar { text, .. } = &self.value else {
            return None;
        };
        Some(text)
    }

    /// Whether the node contains more than [`NODES_MAX`] values.
    pub(crate) fn is_too_large(&self) -> bool {
        self.weight > NODES_MAX
    }
}

impl Entry {
    /// Returns a shallow copy, which shares its value with this entry.
    pub(crate) fn copy(&self) -> Self {
        Self {
            key: self.key.clone(),
            key_span: self.key_span,
            node: self.node.clone(),
        }
    }
}

/// A list or map whose end was not parsed yet.
struct Open {
    span: Span,
    anchor: usize,
    value: Value,
    key: Option<(String, Span)>,
    weight: usize,
    height: usize,
}

/// Stops the parser. The fault was reported already.
struct Stopped;

struct Builder<'a> {
    faults: &'a mut Collector,
    open: Vec<Open>,
    anchors: HashMap<usize, Rc<Node>>,
    nodes: usize,
    root: Option<Rc<Node>>,
}

/// Parses one document, and offsets its line numbers by `before`. Returns `None` if parsing stopped early or the
/// document is empty, after adding the reason to `faults`.
pub(crate) fn read(text: &str, before: u32, faults: &mut Collector) -> Option<Rc<Node>> {
    let start = Span {
        line: before + 1,
        column: 1,
        len: 1,
    };
    if text.len() > TEXT_LEN_MAX {
        faults.push(start, || FaultKind::TextTooLong {
            len: text.len(),
            max: TEXT_LEN_MAX,
        });
        return None;
    }

    let text = text.trim_prefix('\u{feff}');
    let mut builder = Builder {
        faults,
        open: Vec::new(),
        anchors: HashMap::new(),
        nodes: 0,
        root: None,
    };

    let read = match Events::of(text, before) {
        Some(events) => builder.read_json(events),
        None => builder.read_yaml(text, before),
    };
    read.ok()?;

    match builder.root {
        Some(root) if !root.is_null() => Some(root),
        _ => {
            builder.faults.push(start, || FaultKind::Empty {
                expected: API_VERSION,
            });
            None
        }
    }
}

impl Builder<'_> {
    fn read_yaml(&mut self, text: &str, before: u32) -> Result<(), Stopped> {
        let mut parser = Parser::new_from_str(text);
        while let Some(event) = parser.next_event() {
            match event {
                Ok((event, span)) => self.apply(event, place(span, before))?,
                Err(error) => self.syntax(&error, before)?,
            }
        }
        Ok(())
    }

    fn read_json(&mut self, mut events: Events<'_>) -> Result<(), Stopped> {
        events.try_for_each(|(event, span)| match event {
            Ok(event) => self.apply(event, span),
            Err(HalfOfPair) => {
                let reason = "this string has only one half of a pair of `\\u` escapes";
                self.stop(span, FaultKind::Syntax(reason.to_owned()))
            }
        })
    }

    fn apply(&mut self, event: Event<'_>, span: Span) -> Result<(), Stopped> {
        match event {
            Event::DocumentStart(_) if self.root.is_some() => self.stop(span, FaultKind::SeveralDocuments),
            Event::Scalar(text, style, anchor, tag) => {
                let plain = match tag.as_ref().map(|tag| tag.suffix.as_str()) {
                    Some("bool" | "int" | "float" | "null") => true,
                    Some(_) if is_null(&text) => false,
                    _ => style == ScalarStyle::Plain,
                };
                self.check_tag(tag, span);

                let weight = 1 + text.len() / NODE_LEN;
                let value = Value::Scalar {
                    text: text.into_owned(),
                    plain,
                };
                self.add(
                    Rc::new(Node {
                        span,
                        value,
                        weight,
                        height: 1,
                    }),
                    span,
                    anchor,
                )
            }
            Event::SequenceStart(anchor, tag) => {
                self.enter(Value::List(Vec::new()), start(span), anchor, tag)
            }
            Event::MappingStart(anchor, tag) => self.enter(Value::Map(Vec::new()), start(span), anchor, tag),
            Event::SequenceEnd | Event::MappingEnd => self.leave(),
            Event::Alias(anchor) => match self.anchors.get(&anchor).cloned() {
                Some(node) => self.add(node, span, 0),
                // The parser knows the anchor, so the alias is within the anchor's own value.
                None => self.stop(span, FaultKind::RecursiveAlias),
            },
            _ => Ok(()),
        }
    }

    fn enter(
        &mut self,
        value: Value,
        span: Span,
        anchor: usize,
        tag: Option<Cow<'_, Tag>>,
    ) -> Result<(), Stopped> {
        self.check_tag(tag, span);
        if self.key_is_next() {
            return self.stop(span, FaultKind::KeyNotText);
        }
        if self.open.len() >= DEPTH_MAX {
            return self.stop(span, FaultKind::TooDeep { max: DEPTH_MAX });
        }
        self.open.push(Open {
            span,
            anchor,
            value,
            key: None,
            weight: 1,
            height: 1,
        });
        Ok(())
    }

    fn leave(&mut self) -> Result<(), Stopped> {
        let Some(Open {
            span,
            anchor,
            value,
            weight,
            height,
            ..
        }) = self.open.pop()
        else {
            return Ok(());
        };

        if let Value::Map(entries) = &value {
            let mut seen: HashMap<&str, u32> = HashMap::new();
            for Entry { key, key_span, .. } in entries {
                if let Some(first) = seen.get(key.as_str()).copied() {
                    self.faults.push(*key_span, || FaultKind::DuplicateKey {
                        key: key.clone(),
                        first,
                    });
                } else {
                    seen.insert(key, key_span.line);
                }
            }
        }

        // Its children were counted when they were added, and `add` counts them again.
        self.nodes -= weight - 1;
        self.add(
            Rc::new(Node {
                span,
                value,
                weight,
                height,
            }),
            span,
            anchor,
        )
    }

    fn add(&mut self, node: Rc<Node>, span: Span, anchor: usize) -> Result<(), Stopped> {
        self.nodes += node.weight;
        if self.nodes > NODES_MAX {
            return self.stop(span, FaultKind::TooManyNodes { max: NODES_MAX });
        }
        if self.open.len() + node.height > DEPTH_MAX + 1 {
            return self.stop(span, FaultKind::TooDeep { max: DEPTH_MAX });
        }

        if anchor != 0 {
            self.anchors.insert(anchor, node.clone());
        }

        if self.key_is_next() {
            let Value::Scalar { text, .. } = &node.value else {
                return self.stop(span, FaultKind::KeyNotText);
            };
            if text.len() > KEY_LEN_MAX {
                let what = "a key".to_owned();
                let len = text.len();
                let max = KEY_LEN_MAX;
                return self.stop(span, FaultKind::ValueTooLong { what, len, max });
            }

            if let Some(open) = self.open.last_mut() {
                open.key = Some((text.clone(), span));
                open.weight += node.weight;
            }
            return Ok(());
        }

        let Some(open) = self.open.last_mut() else {
            self.root = Some(node);
            return Ok(());
        };
        open.weight += node.weight;
        open.height = open.height.max(node.height + 1);
        match (&mut open.value, open.key.take()) {
            (Value::Map(entries), Some((key, key_span))) => entries.push(Entry { key, key_span, node }),
            (Value::List(items), _) => items.push(node),
            // A scalar is never open, and the key of a map comes before its value.
            _ => {}
        }
        Ok(())
    }

    fn key_is_next(&self) -> bool {
        matches!(
            self.open.last(),
            Some(Open {
                value: Value::Map(_),
                key: None,
                ..
            })
        )
    }

    /// Reports unsupported tags. YAML's core tags (`!!str`) and the non-specific tag `!` are accepted.
    fn check_tag(&mut self, tag: Option<Cow<'_, Tag>>, span: Span) {
        if let Some(tag) = tag.filter(|tag| {
            !tag.is_yaml_core_schema() && !matches!((&*tag.handle, &*tag.suffix), ("", "!") | ("!", ""))
        }) {
            self.faults
                .push(span, || FaultKind::Tag(excerpt(&tag.to_string())));
        }
    }

    fn syntax(&mut self, error: &ScanError, before: u32) -> Result<(), Stopped> {
        let at = *error.marker();
        self.stop(
            place(saphyr_parser::Span::empty(at), before),
            FaultKind::Syntax(excerpt(error.info())),
        )
    }

    fn stop(&mut self, span: Span, kind: FaultKind) -> Result<(), Stopped> {
        self.faults.push(span, || kind);
        Err(Stopped)
    }
}

fn is_null(plain: &str) -> bool {
    matches!(plain, "" | "~" | "null" | "Null" | "NULL")
}

/// The position at which a list or map starts.
fn start(span: Span) -> Span {
    Span { len: 1, ..span }
}

fn place(span: saphyr_parser::Span, before: u32) -> Span {
    // The input is shorter than 4 GiB, so every position fits.
    let number = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    let one_line = span.start.line() == span.end.line();
    Span {
        line: number(span.start.line()).saturating_add(before),
        column: number(span.start.col() + 1),
        len: if one_line { number(span.len()).max(1) } else { 1 },
    }
}
