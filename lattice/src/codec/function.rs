//! The type of a function, and its parser.
//!
//! Descriptions of components, records of custom providers and stored jobs contain a function's type as WIT text in which
//! all named types are written out, such as `func(order: record { id: u64 }) -> result<_, string>`.

use super::{Fields, Names, Type};

/// The deepest nesting of types. Valid components stay below it.
const DEPTH_MAX: usize = 128;

/// The parameters and the result of a function.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FunctionType {
    /// The names of the parameters.
    pub names: Vec<String>,
    /// The types of the parameters.
    pub params: Vec<Type>,
    /// The type of the result, if the function has one.
    pub result: Option<Type>,
}

impl FunctionType {
    /// Parses a signature. Returns `None` if it is malformed, or has a type that cannot be passed between actors.
    pub fn parse(signature: &str) -> Option<Self> {
        let mut parser = Parser {
            rest: signature,
            depth: 0,
        };
        parser.token("func")?;
        let (names, params) = parser.list(["(", ")"], Parser::field)?.into_iter().unzip();
        let result = parser.type_after("->")?;
        parser.rest.trim().is_empty().then_some(Self {
            names,
            params,
            result,
        })
    }
}

struct Parser<'t> {
    rest: &'t str,
    depth: usize,
}

impl<'t> Parser<'t> {
    fn token(&mut self, token: &str) -> Option<()> {
        self.rest = self.rest.trim_start().strip_prefix(token)?;
        Some(())
    }

    fn word(&mut self) -> Option<&'t str> {
        let text = self.rest.trim_start();
        self.rest = text.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric() || letter == '-');
        Some(&text[..text.len() - self.rest.len()]).filter(|word| !word.is_empty())
    }

    fn list<T>(&mut self, [open, close]: [&str; 2], item: fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        self.token(open)?;
        let mut items = Vec::new();
        while self.token(close).is_none() {
            if !items.is_empty() {
                self.token(",")?;
            }
            items.push(item(self)?);
        }
        Some(items)
    }

    fn field(&mut self) -> Option<(String, Type)> {
        Some((self.word()?.to_owned(), self.type_after(":")??))
    }

    fn case(&mut self) -> Option<(&'t str, Option<Type>)> {
        let name = self.word()?;
        let payload = self.type_after("(")?;
        if payload.is_some() {
            self.token(")")?;
        }
        Some((name, payload))
    }

    /// Parses a type if `token` comes next. The outer `None` means that the type is malformed.
    fn type_after(&mut self, token: &str) -> Option<Option<Type>> {
        self.token(token).map_or(Some(None), |()| self.ty().map(Some))
    }

    fn element(&mut self) -> Option<Type> {
        let element = self.type_after("<")??;
        self.token(">").map(|()| element)
    }

    fn result(&mut self) -> Option<Type> {
        if self.token("<").is_none() {
            return Some(Type::Result { ok: None, err: None });
        }
        let ok = match self.token("_") {
            Some(()) => None,
            None => Some(Box::new(self.ty()?)),
        };
        let err = self.type_after(",")?.map(Box::new);
        self.token(">").map(|()| Type::Result { ok, err })
    }

    fn ty(&mut self) -> Option<Type> {
        const BRACES: [&str; 2] = ["{", "}"];
        self.depth += 1;
        let ty = match self.word().filter(|_| self.depth <= DEPTH_MAX)? {
            "bool" => Type::Bool,
            "s8" => Type::S8,
            "u8" => Type::U8,
            "s16" => Type::S16,
            "u16" => Type::U16,
            "s32" => Type::S32,
            "u32" => Type::U32,
            "s64" => Type::S64,
            "u64" => Type::U64,
            "f32" => Type::F32,
            "f64" => Type::F64,
            "char" => Type::Char,
            "string" => Type::String,
            "list" => Type::list(self.element()?),
            "option" => Type::Option(Box::new(self.element()?)),
            "result" => self.result()?,
            "tuple" => Type::Tuple(self.list(["<", ">"], Self::ty)?),
            "record" => Type::Record(Fields::new(self.list(BRACES, Self::field)?).ok()?),
            "variant" => Type::Variant(Fields::new(self.list(BRACES, Self::case)?).ok()?),
            "enum" => Type::Enum(Names::new(self.list(BRACES, Self::word)?).ok()?),
            "flags" => Type::Flags(Names::new(self.list(BRACES, Self::word)?).ok()?),
            _ => return None,
        };
        self.depth -= 1;
        Some(ty)
    }
}
