//! The OTLP resource that identifies the sender: the host, or an actor on the host.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::resource::v1::Resource;

use crate::TelemetryConfig;
use crate::attributes::{SERVICE_INSTANCE_ID, SERVICE_NAME, SERVICE_NAMESPACE, SERVICE_VERSION};
use crate::environment::{Environment, Variable};
use crate::trace::service_name;

/// The instrumentation scope, and the service name for telemetry that belongs to no actor.
const WEFT: &str = "weft";

pub(crate) struct Source {
    /// The attributes of the host's resource.
    pub(crate) attributes: Vec<(String, String)>,
    /// Whether the operator chose one name for all services.
    is_named: bool,
    version: &'static str,
}

impl Source {
    /// Builds the host's resource. The host's version, id and lattice override `OTEL_RESOURCE_ATTRIBUTES`.
    pub(crate) fn new(config: &TelemetryConfig, environment: Environment<'_>) -> Self {
        let given = environment.get("OTEL_RESOURCE_ATTRIBUTES");
        let pairs = given.iter().flat_map(Variable::pairs).flatten();
        let mut all: BTreeMap<_, _> = pairs
            .map(|(key, value)| (key, String::from_utf8_lossy(&value).into_owned()))
            .collect();
        all.extend(
            environment
                .get("OTEL_SERVICE_NAME")
                .map(|name| (SERVICE_NAME, name.value)),
        );
        let is_named = all.contains_key(SERVICE_NAME);
        all.entry(SERVICE_NAME).or_insert_with(|| WEFT.to_owned());
        all.extend([
            (SERVICE_VERSION, config.service_version.to_owned()),
            (SERVICE_INSTANCE_ID, config.host_id.clone()),
            (SERVICE_NAMESPACE, config.lattice.clone()),
            ("telemetry.sdk.language", "rust".to_owned()),
            ("telemetry.sdk.name", WEFT.to_owned()),
            ("telemetry.sdk.version", config.service_version.to_owned()),
        ]);
        Self {
            attributes: all
                .into_iter()
                .map(|(key, value)| (key.to_owned(), value))
                .collect(),
            is_named,
            version: config.service_version,
        }
    }

    /// The resource of the host, or of an actor on it.
    pub(crate) fn resource(&self, actor: Option<&str>) -> Resource {
        let pairs = self.attributes.iter().map(|(key, value)| match actor {
            Some(actor) if key == SERVICE_NAME && !self.is_named => {
                (SERVICE_NAME, service_name(actor).into())
            }
            _ => (key.as_str(), value.as_str().into()),
        });
        Resource {
            attributes: super::attributes(pairs),
            ..Default::default()
        }
    }

    pub(crate) fn scope(&self) -> InstrumentationScope {
        InstrumentationScope {
            name: WEFT.to_owned(),
            version: self.version.to_owned(),
            ..Default::default()
        }
    }
}
