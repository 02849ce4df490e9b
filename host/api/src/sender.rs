//! Describes the sender of a change as a person would say it.
//!
//! Records and JSON output name a sender in a fixed form, such as `lattice:uid:0 by NATS at b`, which `docs/reference/api.md`
//! defines. `sender` in `observability/console/src/format.js` does the same for the console.

/// Rewrites the value of a field `by` for people: `lattice:uid:0 by NATS at b` becomes `root via NATS (host b)`.
///
/// The sender's note and any value in an unknown form stay as they are. A client with permissions for one namespace
/// may choose its name freely, so the result always shows that namespace.
pub fn describe_sender(by: &str) -> String {
    // A note in parentheses or the revision of a rollback may follow the sender.
    let end = [" (", ", "].iter().filter_map(|mark| by.find(mark)).min();
    let (sender, rest) = by.split_at(end.unwrap_or(by.len()));
    let Some(sender) = sender.strip_prefix("lattice:") else {
        return format!("{}{rest}", describe_name(sender));
    };
    let client = sender
        .strip_prefix("tool:")
        .and_then(|tool| tool.split_once(" as "));
    let mut parts = client.map_or(sender, |(_, sender)| sender).split(" at ");
    let name = parts.next().unwrap_or_default();
    let namespace = client.map(|(namespace, _)| format!("namespace {namespace}"));
    let details: Vec<_> = namespace
        .into_iter()
        .chain(parts.map(|host| format!("host {host}")))
        .collect();

    let mut text = describe_name(name.trim_suffix(" by NATS"));
    if !name.starts_with("member:") && (name.ends_with(" by NATS") || client.is_some() || details.is_empty())
    {
        text += " via NATS";
    }
    if !details.is_empty() {
        text += &format!(" ({})", details.join(", "));
    }
    text + rest
}

fn describe_name(name: &str) -> String {
    match name.split_once(':') {
        Some(("uid", "0")) => "root".to_owned(),
        // The user may be on another machine, where the number stands for another name.
        Some(("uid", user)) => format!("user {user}"),
        Some(("member", member)) => format!("member {member}"),
        Some(("token", token)) => format!("token {token}"),
        None if name == "token" => "admin token".to_owned(),
        _ => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The console's tests use the same examples.
    const EXAMPLES: &str = include_str!("../../../observability/console/tests/senders.json");

    #[test]
    fn describes_each_form_of_a_sender() {
        let examples: Vec<(String, String)> = serde_json::from_str(EXAMPLES).unwrap();
        assert!(examples.len() > 10);
        for (by, expected) in examples {
            assert_eq!(describe_sender(&by), expected);
        }
    }
}
