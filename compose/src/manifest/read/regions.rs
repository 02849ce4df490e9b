//! Reads where the servers of a provider are.

use crate::capability::{Backend, LATTICE, STANDBY_PREFIX};
use crate::fault::FaultKind;
use crate::yaml::reader::{HOST_LABEL_LEN_MAX, Reader};
use crate::yaml::tree::Entry;
use crate::yaml::value::Fields;

/// Every host keeps a connection to each standby.
const STANDBYS_MAX: usize = 16;

impl Reader {
    pub(super) fn region(&mut self, backend: &Backend, entry: &Entry) -> Option<String> {
        let region = self.line(entry, HOST_LABEL_LEN_MAX)?;
        let checked = if backend.is_single_host {
            Err(format!(
                "an embedded store has the region of its host: write `hostLabels: {{ region: {region} }}` instead"
            ))
        } else if backend.name == LATTICE {
            Err("the backend `lattice` is in every region: remove this key".to_owned())
        } else {
            Ok(region)
        };
        self.checked("region", &entry.node, checked)
    }

    /// Reads `standbys` as options of the backend.
    pub(super) fn standbys(&mut self, backend: &Backend, fields: &Fields<'_>) -> Vec<(String, String)> {
        let standbys = self.entries(fields.get("standbys"));
        let Some(entry) = fields.get("standbys").filter(|_| !standbys.is_empty()) else {
            return Vec::new();
        };
        let fault = if backend.name != "postgres" {
            Some("only the backend `postgres` has standbys: remove this key".to_owned())
        } else if fields.get("region").is_none() {
            Some("a provider with standbys needs `region`: set it to the region of the primary".to_owned())
        } else {
            (standbys.len() > STANDBYS_MAX)
                .then(|| format!("a provider can have {STANDBYS_MAX} standbys: remove the others"))
        };
        if let Some(text) = fault {
            self.faults.push(entry.key_span, || FaultKind::Found(text));
        }
        let options = standbys.iter().filter_map(|standby| {
            let url = self.template("the address of a standby", &standby.node)?;
            self.fits("the region", &standby.key, HOST_LABEL_LEN_MAX, standby.key_span)
                .then(|| (format!("{STANDBY_PREFIX}{}", standby.key), url))
        });
        options.collect()
    }
}
