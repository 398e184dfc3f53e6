//! Reloads the configuration file and the TLS certificate on SIGHUP.

use std::sync::Arc;

use mews_core::daemon::{
    config::ValidConfig,
    reload::{Reloaded, reload_options},
    setup::Setup,
};
use tokio::sync::Notify;

use super::config::{self, ConfigError};
use crate::{host::Host, runtime::Runtime, tls::certificate_files::FileCertificate};

/// Runs for ever. `started` is the setup of this process.
pub(super) async fn reload_on_hangup<R: Runtime>(
    host: Arc<Host<R>>,
    started: Setup,
    certificate: Option<Arc<FileCertificate>>,
    hangup: Arc<Notify>,
) {
    loop {
        hangup.notified().await;
        certificate.iter().for_each(|certificate| certificate.reload.notify_one());
        let reloaded = match config::find_own_path() {
            Ok(Some(path)) => reload_file(&host, &started, &path).await,
            Ok(None) => {
                log::info!(
                    "SIGHUP: this node has no configuration file; other options need a restart"
                );
                continue;
            }
            Err(error) => Err(error.to_string()),
        };
        if let Err(reason) = reloaded {
            log::error!("cannot reload, so the previous configuration stays: {reason}");
        }
    }
}

async fn reload_file<R: Runtime>(
    host: &Arc<Host<R>>,
    started: &Setup,
    path: &str,
) -> Result<(), String> {
    let file = path.to_owned();
    let read = host.runtime.run_blocking(move || config::read(&file)).await;
    let ValidConfig { setup, warnings, mistakes } = match read.map_err(|error| error.to_string())? {
        Ok(valid) => valid,
        Err(ConfigError::File(error)) => return Err(error.to_string()),
        Err(ConfigError::Problems(errors)) => return Err(errors.to_string().replace('\n', ". ")),
    };
    warnings.iter().for_each(|note| log::warn!("{path}: {note}"));
    mistakes.iter().for_each(|mistakes| log::warn!("{mistakes}"));
    let Reloaded { applied, need_restart } =
        host.with_node(|node| node.change_config(|config| reload_options(config, started, &setup)));
    let applied = if applied.is_empty() { "no change".to_owned() } else { applied.join(", ") };
    log::info!("reloaded {path}: applied {applied}");
    if !need_restart.is_empty() {
        log::warn!("{path}: these changes need a restart: {}", need_restart.join(", "));
    }
    Ok(())
}
