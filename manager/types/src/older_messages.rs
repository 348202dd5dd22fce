//! Reads facts from the messages of older builds, which had no fields for them. No other code takes a message of pgstead apart.
//!
//! Hosts upgrade one at a time, and events outlive an upgrade. The wording here is that of those builds, so it never changes.

/// The name in an event `node_removed`.
pub fn removed_node(message: &str) -> Option<&str> {
    message.strip_prefix("node ")?.strip_suffix(" removed")
}

/// Whether an event `object_recreated` is about this object.
pub fn recreates(message: &str, object: &str) -> bool {
    message.strip_prefix(object).is_some_and(|rest| rest.starts_with(" was missing"))
}

/// Whether an event of the audit is about this job.
pub fn is_about_job(message: &str, action: &str, job: &str) -> bool {
    message.starts_with(action) && message.contains(&format!(", id {job}: "))
}

/// Whether a finding `port_taken` is about this port.
pub fn names_port(message: &str, port: u16) -> bool {
    message.contains(&format!(":{port}: "))
}

/// Whether the error of a backup's copy blames the member that was read.
pub fn blames_member(why: &str) -> bool {
    why.contains("this member's data is damaged")
}

/// Whether a node has refused a request because it does not know this field.
pub fn lacks_field(why: &str, field: &str) -> bool {
    why.contains(&format!("unknown field `{field}`"))
}

/// Whether a node has refused a request because it does not know one of its fields.
pub fn lacks_any_field(why: &str) -> bool {
    why.contains("unknown field `")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_older_builds_give_their_facts() {
        assert_eq!(removed_node("node n2 removed"), Some("n2"));
        let recreated = "database shop was missing in app";
        assert!(recreates(recreated, "database shop") && !recreates(recreated, "database sho"));
        let done = "take backup in app, id 17: done";
        assert!(is_about_job(done, "take backup", "17"));
        assert!(!is_about_job(done, "take backup", "1") && !is_about_job(done, "take snapshot", "17"));
        let taken = "the gateway cannot listen on 10.0.0.3:5432: Address already in use";
        assert!(names_port(taken, 5432) && !names_port(taken, 432));
        assert!(lacks_field("unknown field `root_pem`, expected `name`", "root_pem"));
        assert!(lacks_any_field("unknown field `hosts`") && !lacks_any_field("invalid type: string"));
    }
}
