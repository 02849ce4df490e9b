//! The logger for the crate `log`.

use log::kv::{self, Key, VisitSource, VisitValue};
use log::{LevelFilter, Log, Metadata, Record};
use serde_json::Value;

use crate::report::{self, Fields};

/// Passes on records of all levels, because the host has the filter.
pub(super) fn install() {
    if log::set_logger(&Logger).is_ok() {
        log::set_max_level(LevelFilter::Trace);
    }
}

struct Logger;

impl Log for Logger {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        let mut fields = Pairs(Fields::new());
        // The visitor never fails.
        let _ = record.key_values().visit(&mut fields);
        report::log(
            record.level().as_str(),
            Some(record.target()),
            &record.args().to_string(),
            fields.0,
        );
    }

    fn flush(&self) {}
}

struct Pairs(Fields);

impl<'kvs> VisitSource<'kvs> for Pairs {
    fn visit_pair(&mut self, key: Key<'kvs>, value: kv::Value<'kvs>) -> Result<(), kv::Error> {
        value.visit(Slot(self.0.entry(key.as_str()).or_insert(Value::Null)))
    }
}

/// The place of one value among the fields.
struct Slot<'a>(&'a mut Value);

impl Slot<'_> {
    fn put(&mut self, value: impl Into<Value>) -> Result<(), kv::Error> {
        *self.0 = value.into();
        Ok(())
    }
}

impl VisitValue<'_> for Slot<'_> {
    fn visit_any(&mut self, value: kv::Value<'_>) -> Result<(), kv::Error> {
        self.put(value.to_string())
    }

    fn visit_null(&mut self) -> Result<(), kv::Error> {
        self.put(Value::Null)
    }

    fn visit_u64(&mut self, value: u64) -> Result<(), kv::Error> {
        self.put(value)
    }

    fn visit_i64(&mut self, value: i64) -> Result<(), kv::Error> {
        self.put(value)
    }

    fn visit_f64(&mut self, value: f64) -> Result<(), kv::Error> {
        self.put(report::number(value))
    }

    fn visit_bool(&mut self, value: bool) -> Result<(), kv::Error> {
        self.put(value)
    }
}
