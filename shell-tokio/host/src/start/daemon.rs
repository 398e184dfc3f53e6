//! The life of a daemon, from start to stop.

use std::{
    io,
    net::{Ipv6Addr, SocketAddr},
    path::Path,
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use mews_core::{
    daemon::{
        bounds::ResourceLimits,
        folder::format_start_command,
        messages::{self, BoundAddresses, StartupInfo},
        setup::{Listen, Setup},
        startup::StartupError,
    },
    http::limits::Limits,
    node::Api,
};
use tokio::sync::{oneshot, watch};

use crate::{
    db::{journal, salvage},
    host::Host,
    http::serve::Server,
    peer::links,
    runtime::{Runtime, race, sleep},
    start::{
        self, folder, join, late_disks, listen, machine::system_error, process, store_dir::StoreDir,
    },
    system,
    tls::{TlsAcceptor, certificate_files::FileCertificate},
};

/// Runs the daemon until a signal or a failed database ends it.
pub async fn run<R: Runtime>(
    runtime: R,
    setup: &Setup,
    bounds: &ResourceLimits,
) -> Result<(), StartupError> {
    // First, because SIGHUP must not end a long start either.
    let hangup = Arc::default();
    runtime.spawn(R::forward_hangups(Arc::clone(&hangup)).map_err(system_error)?);
    // An upgrade of the package may unlink the file later.
    let program = std::env::current_exe();
    let store_dir = StoreDir::open(setup)?;
    let certificates =
        setup.tls.as_ref().map(|tls| FileCertificate::open(setup, tls)).transpose()?;
    let certificates = certificates.flatten();
    let mut listeners = Vec::new();
    let apis = bind_apis::<R>(setup, setup.apis(), false, &mut listeners)?;
    let tls_apis = bind_apis::<R>(setup, setup.tls_apis(), true, &mut listeners)?;
    let rpc = bind_listener::<R>(setup.rpc)?;
    let bound = BoundAddresses { rpc: rpc.1, apis, tls_apis };
    let join = join::begin_join::<R>(setup, &store_dir, bound.rpc.port()).await?;
    let (host, database_failure) = start::start_host(runtime, &store_dir, setup, bounds, &bound)?;
    folder::record_start(setup);
    let tls = setup.tls.as_ref().map(|_| TlsAcceptor::new(&host, setup, certificates.clone()));
    let tls = tls.transpose()?;
    let node = host.runtime.spawn_cancellable(Arc::clone(&host).run_node());
    let widens = setup.opens_rpc_on_invitation.then_some(setup.rpc);
    let (report_closed_port, closed_port) = oneshot::channel();
    host.runtime.spawn(serve_rpc_port(Arc::clone(&host), rpc.0, widens, report_closed_port));
    let joined = match join {
        Some(join) => join.finish(&host).await.map(|text| process::print_text(&text)),
        None => Ok(()),
    };
    if joined.is_err() || setup.join.as_ref().is_some_and(|join| join.exits) {
        if let Some(dir) = setup.quickstart_dir.as_ref().filter(|_| joined.is_ok()) {
            process::print_text(&format!("To start it, run: {}\n", format_start_command(dir)));
        }
        host.stopping.store(true, Ordering::Relaxed);
        drop(node);
        let ended = journal::end(&host.db, Path::new(&setup.metadata_dir));
        return joined
            .and(ended.map_err(|it| StartupError::DatabaseFailed { reason: it.to_string() }));
    }
    start::allocator::spawn_trimmer().map_err(system_error)?;
    let salvage_failure = store_dir.salvage_failure.get().cloned();
    let salvage_due = salvage::spawn_watcher(&host, &setup.metadata_dir, salvage_failure)?;
    let late_disk = late_disks::spawn_watcher(&store_dir, setup, &host.blocks.files)?;
    let prepared = match &setup.quickstart {
        Some(options) => start::run_quickstart(&host, options).await?,
        None => None,
    };
    if let Some(key) = prepared.as_ref().and_then(|prepared| prepared.key.as_ref()) {
        store_dir.write_credentials(key)?;
    }
    store_dir.write_address(&bound)?;
    let signalled = R::wait_for_stop_signal().map_err(system_error)?;

    let (stop, stopping) = watch::channel(false);
    host.runtime.spawn(start::reload::reload_on_hangup(
        Arc::clone(&host),
        setup.clone(),
        certificates.clone(),
        hangup,
    ));
    if let Some(certificates) = certificates {
        host.runtime.spawn(certificates.watch_files(Arc::clone(&host)));
    }
    let serve = |(api, listener, is_secure)| {
        let tls = if is_secure { tls.clone() } else { None };
        spawn_server(&host, (setup, bounds), api, listener, tls, stopping.clone())
    };
    let serving: Vec<_> = listeners.into_iter().map(serve).collect();
    let ready = StartupInfo { setup, bound: &bound, node: host.id, prepared: prepared.as_ref() };
    process::print_ready(&ready);
    report_state("READY=1");

    store_dir.ballast.allow_waiting(true);
    let mut signalled = pin!(signalled);
    let mut failed = None;
    let mut is_salvage_due = false;
    let database_ended = race(async { failed = database_failure.await.ok().flatten() }, async {
        is_salvage_due = salvage_due.await.is_ok();
    });
    let mut has_new_disk = false;
    let disk_found = async {
        late_disk.notified().await;
        has_new_disk = true;
    };
    let mut port_error = None;
    let port_closed = async {
        match closed_port.await {
            Ok(error) => port_error = Some(error),
            Err(_) => std::future::pending().await,
        }
    };
    race(&mut signalled, race(database_ended, race(disk_found, port_closed))).await;
    if let Some(error) = &failed {
        let end = host.with_node_now(|node, now| {
            now.mono.after(node.announce_database_failure(now, error.to_string()))
        });
        host.wake_node.notify_one();
        sleep::<R>(host.clock, Some(end)).await;
    }
    let restarts = has_new_disk || is_salvage_due;
    store_dir.ballast.allow_waiting(false);
    if !restarts {
        report_state("STOPPING=1");
    }
    host.stopping.store(true, Ordering::Relaxed);
    drop(node);
    stop.send_replace(true);
    let mut cut_off = 0;
    for serving in serving {
        let reason = "a listener has panicked".to_owned();
        cut_off += serving.await.map_err(|_| StartupError::System { reason })?;
    }
    let ended = journal::end(&host.db, Path::new(&setup.metadata_dir));
    if let Err(error) = host.history.write_backlogs() {
        log::warn!("{error}. The newest entries of the history are lost");
    }
    if restarts {
        let is_stopped = async {
            signalled.await;
            true
        };
        if !race(is_stopped, async { false }).await {
            if is_salvage_due {
                // If the journal has not ended, it stays for the salvaged database.
                salvage::request_salvage(&store_dir.meta)?;
            } else {
                ended
                    .map_err(|error| StartupError::DatabaseFailed { reason: error.to_string() })?;
            }
            return Err(process::restart(program));
        }
    }
    log::info!("{}", messages::stopped_message(cut_off));
    match failed.or(ended.err()) {
        None => port_error.map_or(Ok(()), Err),
        Some(error) => Err(StartupError::DatabaseFailed { reason: error.to_string() }),
    }
}

/// Accepts other nodes. The default port of quickstart, `loopback`, opens to other machines once
/// these are invited. If that fails, `report_closed_port` ends the daemon, as at a start.
async fn serve_rpc_port<R: Runtime>(
    host: Arc<Host<R>>,
    mut listener: R::Listener,
    loopback: Option<Listen>,
    report_closed_port: oneshot::Sender<StartupError>,
) {
    if let Some(loopback) = loopback {
        let invited = async {
            while !host.with_node(|node| node.expects_other_machines()) {
                host.state_saved.notified().await;
            }
        };
        race(invited, links::accept_peers(Arc::clone(&host), listener)).await;
        let address = SocketAddr::from((Ipv6Addr::UNSPECIFIED, loopback.address.port()));
        (listener, *host.rpc_address.lock()) =
            match bind_listener::<R>(Listen { address, ..loopback }) {
                Ok(bound) => bound,
                Err(error) => {
                    // Nobody listens if the daemon is stopping anyway.
                    let _ = report_closed_port.send(error);
                    return;
                }
            };
        log::info!("port {} is open to other machines, for invited nodes", address.port());
    }
    links::accept_peers(host, listener).await;
}

fn report_state(state: &str) {
    if let Err(error) = system::notify_service_manager(state) {
        log::warn!("cannot report {state} to NOTIFY_SOCKET: {error}");
    }
}

/// Serves an API until it is stopped. Sends the number of connections that were cut off.
fn spawn_server<R: Runtime>(
    host: &Arc<Host<R>>,
    (setup, bounds): (&Setup, &ResourceLimits),
    api: Api,
    listener: R::Listener,
    tls: Option<Arc<TlsAcceptor>>,
    stop: watch::Receiver<bool>,
) -> oneshot::Receiver<usize> {
    let (ended, end) = oneshot::channel();
    let grace_period = Duration::from_secs(messages::SHUTDOWN_GRACE_SECS);
    let limits = Limits::default();
    let is_shared = api == Api::S3 && setup.shares_port(tls.is_some());
    let max_connections = setup.max_connections(api, bounds);
    let server = Server { host: Arc::clone(host), api, limits, max_connections, is_shared, tls };
    let serving = Arc::new(server).run(listener, stop, grace_period);
    host.runtime.spawn(async move {
        // The receiver no longer exists if the daemon has ended.
        let _ = ended.send(serving.await);
    });
    end
}

/// Adds the listeners of these APIs, and returns their addresses.
fn bind_apis<R: Runtime>(
    setup: &Setup,
    apis: impl Iterator<Item = (Api, Listen)>,
    is_secure: bool,
    listeners: &mut Vec<(Api, R::Listener, bool)>,
) -> Result<Vec<(Api, SocketAddr)>, StartupError> {
    let mut addresses = Vec::new();
    for (api, at) in apis {
        if api == Api::Web && setup.shares_port(is_secure) {
            addresses.push((api, at.address));
        } else if let Some((listener, address)) = at.skip_if_optional(bind_listener::<R>(at))? {
            listeners.push((api, listener, is_secure));
            addresses.push((api, address));
        }
    }
    Ok(addresses)
}

fn bind_listener<R: Runtime>(listen: Listen) -> Result<(R::Listener, SocketAddr), StartupError> {
    let Listen { option, address, .. } = listen;
    let bind = || -> io::Result<_> {
        let (listener, address) = listen::open_listener(address)?;
        Ok((R::wrap_listener(listener)?, address))
    };
    bind().map_err(|error| StartupError::from_listen_error(option, address, &error))
}
