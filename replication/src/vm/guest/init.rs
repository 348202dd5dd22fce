//! The first process of a guest. It prepares the system and serves the host. If it ends, the kernel panics and the monitor exits.

use super::answers::Guest;
use super::console::Console;
use super::server::Server;
use super::{devices, network};
use crate::guard::GuardPaths;
use crate::instance::{Instance, OwnLogins};
use crate::vm::wire::{Boot, GUEST, REQUEST_PORT};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

const LOG_EVERY: Duration = Duration::from_millis(250);

/// Implements `pgstead guest`.
pub fn guest_main() -> ExitCode {
    let ended = match std::process::id() {
        1 => prepare().and_then(serve),
        _ => Err("this command is only for the first process of a microVM".to_string()),
    };
    eprintln!("pgstead guest: {}", ended.err().unwrap_or_default());
    // The kernel's panic would cut the message short.
    let _no_terminal = rustix::termios::tcdrain(std::io::stderr());
    if std::process::id() == 1 {
        let _panics_instead = rustix::system::reboot(rustix::system::RebootCommand::Restart);
    }
    ExitCode::FAILURE
}

fn cannot<E: std::fmt::Display>(what: &str) -> impl Fn(E) -> String {
    move |error| format!("cannot {what}: {error}")
}

fn prepare() -> Result<Boot, String> {
    devices::mount_system().map_err(cannot("mount its system"))?;
    devices::load_modules().map_err(cannot("load a module"))?;
    let boot = devices::read_boot().map_err(cannot("read its boot disk"))?;
    crate::slowness::set(boot.slowness);
    devices::mount_disks(&boot.config).map_err(cannot("mount its disks"))?;
    if let Err(error) = devices::grow_to(boot.size) {
        eprintln!("pgstead guest: cannot grow its file system: {error}");
    }
    // Each client of Postgres needs descriptors, and the kernel's own limit for the first process is low.
    let plenty = rustix::process::Rlimit { current: Some(1 << 16), maximum: Some(1 << 16) };
    rustix::process::setrlimit(rustix::process::Resource::Nofile, plenty)
        .map_err(cannot("raise its limit of files"))?;
    Ok(boot)
}

fn serve(Boot { keys, config, .. }: Boot) -> Result<(), String> {
    // A second thread answers heartbeats while the first waits for the disk.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.map_err(cannot("start"))?.block_on(async {
        let console = Arc::new(Console::new(GuardPaths::under(&config.run_dir).server_log));
        let own_logins = OwnLogins::watch(&config);
        let instance = Instance::open(config).await.map_err(|error| error.with_causes())?;
        let server =
            Arc::new(Server { guest: Guest { instance, console, own_logins }, keys, turns: Default::default() });
        // The host's attempts to connect wait in the monitor until the guest has a network. None must find the port closed.
        let listener = tokio::net::TcpListener::bind(("0.0.0.0", REQUEST_PORT)).await.map_err(cannot("listen"))?;
        network::configure().map_err(cannot(&format!("take the address {GUEST}")))?;
        let logging = Arc::clone(&server);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(LOG_EVERY).await;
                logging.guest.forward_log().await;
            }
        });
        server.serve(listener).await.map_err(cannot("serve"))
    })
}
