//! Keeps the clusters' ports apart from those that the kernel gives to outgoing connections. Such a connection could take the port of a
//! stopped Postgres, which then could not start. This host stands for all hosts.

use pgstead_types::network::ports::PortRange;

pub(super) fn check(range: PortRange) -> Result<(), String> {
    let read = |name: &str| std::fs::read_to_string(format!("/proc/sys/net/ipv4/{name}")).unwrap_or_default();
    judge(range, &read("ip_local_port_range"), &read("ip_local_reserved_ports"))
}

fn judge(range: PortRange, ephemeral: &str, reserved: &str) -> Result<(), String> {
    let Ok(ephemeral) = Vec::from_iter(ephemeral.split_whitespace()).join("-").parse::<PortRange>() else {
        return Ok(());
    };
    let reserved: Vec<PortRange> = reserved.split(',').filter_map(|text| text.parse().ok()).collect();
    if range.ports().all(|port| !ephemeral.contains(port) || reserved.iter().any(|kept| kept.contains(port))) {
        return Ok(());
    }
    Err(format!(
        "{range} overlaps {ephemeral}, which the kernel uses for outgoing connections; choose ports outside of that, or add {range} to \
         the sysctl net.ipv4.ip_local_reserved_ports on every host"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ephemeral_ports_are_refused_unless_they_are_reserved() {
        let is_ok = |range: &str, reserved| judge(range.parse().unwrap(), "32768\t60999\n", reserved).is_ok();
        assert!(
            is_ok("20000-32767", "\n") && is_ok("61000-65535", "\n") && is_ok("30000-40000", "32768,32769-40000\n")
        );
        assert!(!is_ok("20000-32768", "\n") && !is_ok("30000-40001", "32768-40000\n"));
    }
}
