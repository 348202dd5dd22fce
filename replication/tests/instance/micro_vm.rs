//! Tests what the host reports about a microVM, with a stand-in for QEMU.

use crate::support::*;
use pgstead_replication::container::Container;
use pgstead_replication::{Accel, AnyInstance, InstanceConfig, VmConfig, VmHost};
use pgstead_types::Bytes;
use pgstead_types::report::PostgresSeen;
use serde_json::json;

/// Its main thread exits when a file appears, and the other one stays. A killed QEMU looks like that while the kernel frees its memory.
const MONITOR: &str = "
import ctypes, os, sys, threading, time
threading.Thread(target=threading.Event().wait).start()
while not os.path.exists(sys.argv[1]):
    time.sleep(0.01)
ctypes.CDLL(None).pthread_exit(None)";

#[tokio::test]
async fn a_guest_whose_monitor_is_exiting_is_reported_as_down_with_its_stop() {
    let cluster = Cluster::new();
    let member = cluster.member(1).await;
    let config = (*member.instance.config()).clone();
    let order_to_exit = config.run_dir.join("exit");
    let arguments = vec!["-c".to_string(), MONITOR.to_string(), order_to_exit.display().to_string()];
    let guard = member.instance.ensure_guard().await.unwrap();
    let monitor = guard.start("/usr/bin/python3".into(), arguments).await.unwrap();

    let silent_guest = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (key, memory) = ([0_u8; 32], Bytes(1 << 30));
    let booted = json!({
        "monitor": monitor, "listen_host": config.listen_host, "size": (1, memory),
        "requests": silent_guest.local_addr().unwrap(), "keys": { "of_host": key, "of_guest": key },
    });
    std::fs::write(config.run_dir.join("vm.json"), json!({ "booted": booted, "started": true }).to_string()).unwrap();
    let launcher = config.guard.program.clone();
    let container = Container { launcher, installations: Vec::new(), image: None, has_kvm: false };
    let [kernel, modules, directory] = ["kernel", "modules", "boot"].map(|name| config.run_dir.join(name));
    let host = VmHost { kernel, modules, accel: Accel::Kvm, directory, container };
    let vm = Some(VmConfig { host, cpus: 1, memory });
    let machine = AnyInstance::open(InstanceConfig { vm, ..config }).await.unwrap();

    let seen = machine.probe().await;
    assert!(matches!(seen, PostgresSeen::Unresponsive { .. }) && monitor.is_alive(), "{seen:?}");
    assert_eq!(machine.last_stop(&seen), None);

    std::fs::write(order_to_exit, "").unwrap();
    until("the monitor's main thread has exited", async || (!monitor.is_alive()).then_some(())).await;
    let seen = machine.probe().await;
    assert_eq!(seen, PostgresSeen::Down { clean: None });
    assert!(machine.last_stop(&seen).is_some());
    assert!(guard.status().await.unwrap().tree_empty);
}
