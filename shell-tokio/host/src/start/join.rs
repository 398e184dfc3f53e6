//! `mewsd join`: fetches and stores the secrets of a cluster before the node starts, and asks for a
//! role afterwards.

use std::{
    fs,
    io::{self, ErrorKind, Read, Write},
    net::TcpStream,
    path::Path,
    sync::Arc,
};

use bytes::{Bytes, BytesMut};
use mews_core::{
    daemon::{
        identity::{self, NodeKey},
        join::{self, JoinError, JoinProgress, Origin, RETRY_DELAY, STEP_TIMEOUT},
        plan,
        setup::Setup,
        startup::StartupError,
    },
    effect::PeerError,
    node::{Contact, SMALL_SEGMENT, StateFile},
    placement::lineage::Lineage,
    rpc::{self, Reply, Request},
    seed::Seed,
    trust::{JoinRequest, KeyringFile, Welcome},
    wire::{Connection, Event, Identity, Priority, WireError},
};

use crate::{
    clock::Clock,
    connect::{connect_to_any, resolve_address},
    disk::{if_found, state_files::StateFiles},
    drive::drive_task,
    export::origin::read_origin,
    host::Host,
    runtime::Runtime,
    start::{
        folder,
        machine::{self, random_bytes},
        store_dir::{
            StoreDir, add_key_lines, is_present, read_or_create_random, startup_error,
            write_if_changed,
        },
    },
};

/// A join that lacks only the role.
pub(super) struct PendingJoin<'a> {
    progress: JoinProgress,
    /// Whether an earlier start has begun it, and this one has no token.
    is_resumed: bool,
    /// `--no-serve`.
    exits: bool,
    meta: &'a Path,
}

fn read_text(path: &Path) -> Result<String, StartupError> {
    Ok(if_found(fs::read_to_string(path)).map_err(startup_error(path))?.unwrap_or_default())
}

/// The join that an earlier start has not finished.
pub(super) fn read_progress(meta: &Path) -> Result<Option<JoinProgress>, StartupError> {
    let path = meta.join(plan::JOINING_FILE);
    let text = read_text(&path)?;
    let progress = JoinProgress::parse(&text);
    if progress.is_none() && !text.is_empty() {
        log::warn!("{} is damaged; if this node lacks its role, repeat the join", path.display());
    }
    Ok(progress)
}

fn save_progress(meta: &Path, progress: &JoinProgress) -> Result<(), StartupError> {
    write_if_changed(&meta.join(plan::JOINING_FILE), &progress.to_text())
}

fn remove_progress(meta: &Path) -> Result<(), StartupError> {
    let path = meta.join(plan::JOINING_FILE);
    if_found(fs::remove_file(&path)).map(drop).map_err(startup_error(&path))
}

/// Does all of a join that precedes the start of the node, which listens for others on `port`.
pub(super) async fn begin_join<'a, R: Runtime>(
    setup: &'a Setup,
    store_dir: &StoreDir,
    port: u16,
) -> Result<Option<PendingJoin<'a>>, StartupError> {
    let complete = |text: &String| join::complete_own_address(setup, text, port);
    // A later refusal would have used up the token.
    let given = setup.join.as_ref().and_then(|it| it.address.as_ref()).map(complete).transpose()?;
    let pending = seek_admission::<R>(setup, store_dir).await?;
    let interrupted = pending.as_ref().and_then(|it| it.progress.address.as_deref());
    let address = given.or_else(|| Contact::complete_address(interrupted?, port));
    if let Some(address) = address {
        save_own_address(Path::new(&setup.metadata_dir), address)?;
    }
    Ok(pending)
}

fn save_own_address(meta: &Path, address: String) -> Result<(), StartupError> {
    let files = StateFiles { meta: meta.to_owned() };
    let before = files.load_keyring()?;
    let keyring =
        KeyringFile { public_address: Some(address), outside_address: None, ..before.clone() };
    if keyring == before {
        return Ok(());
    }
    let saved = files.save(StateFile::Keyring, &keyring.encode());
    saved.map_err(startup_error(&files.path(StateFile::Keyring)))
}

/// Gets the secrets, unless the node has joined before. Without a token, it continues an
/// interrupted join. Blocks: no other task runs yet.
async fn seek_admission<'a, R: Runtime>(
    setup: &'a Setup,
    store_dir: &StoreDir,
) -> Result<Option<PendingJoin<'a>>, StartupError> {
    let meta = Path::new(&setup.metadata_dir);
    let joined = read_text(&meta.join(plan::JOINED_FILE))?;
    let has_layout = is_present(&meta.join(plan::LAYOUT_FILE))?;
    let is_open = |join: &JoinProgress| join.token.id() != joined;
    let mut saved = read_progress(meta)?;
    // With `quickstart`, the operator has decided against that join.
    if saved.take_if(|saved| !is_open(saved) || setup.quickstart.is_some()).is_some() {
        remove_progress(meta)?;
    }
    let was_admitted = saved.as_ref().is_some_and(|saved| saved.is_admitted);
    let given = setup.join.as_ref().and_then(|it| JoinProgress::begin(it, saved.as_ref()));
    let given = given.filter(is_open);
    let is_resumed = given.is_none();
    let Some(mut progress) = given.or(saved) else {
        if setup.join.is_some() && joined.is_empty() && !has_layout {
            return Err(StartupError::explained(
                "missing token: this node has not joined a cluster, or has lost its metadata. \
                 Check --dir and the mounts. A new node gets its token from `mews node invite`, \
                 and one that has lost its disk from `mews fix` at another node. In a container, \
                 set MEWS_JOIN to it",
            ));
        }
        if setup.join.is_some() {
            log::info!("this node has joined before, and keeps its name and role");
        }
        return Ok(None);
    };
    let exits = setup.join.as_ref().is_some_and(|options| options.exits);
    if progress.is_admitted {
        return Ok(Some(PendingJoin { progress, is_resumed, exits, meta }));
    }
    let Err(error) = fetch_secrets::<R>(setup, store_dir, &mut progress, was_admitted).await else {
        return Ok(Some(PendingJoin { progress, is_resumed, exits, meta }));
    };
    // The operator may no longer have the token of an interrupted join.
    let keeps_progress = was_admitted || (is_resumed && !has_layout);
    if !keeps_progress {
        remove_progress(meta)?;
    }
    // A member must start even if its environment has the token of another node by now.
    let is_member = !joined.is_empty() || (is_resumed && has_layout);
    if is_resumed && !is_member {
        let warning = join::judge_resumed_failure(setup, &error)?;
        log::warn!("{warning}");
        return Ok(None);
    }
    if !is_member || exits {
        return Err(error);
    }
    log::warn!("{error} This node has joined before, so it starts unchanged");
    Ok(None)
}

/// If the node `was_admitted` before, the file of that join stays until this one is as far.
async fn fetch_secrets<R: Runtime>(
    setup: &Setup,
    store_dir: &StoreDir,
    progress: &mut JoinProgress,
    was_admitted: bool,
) -> Result<(), StartupError> {
    let token = progress.token.clone();
    let meta = Path::new(&setup.metadata_dir);
    if !is_present(&meta.join(plan::DATABASE))? {
        folder::record_start(setup);
    }
    // Before the request, which uses the token up.
    if !was_admitted {
        save_progress(meta, progress)?;
    }
    let files = StateFiles { meta: meta.to_owned() };
    let mut keyring = files.load_keyring()?;
    let key_file = meta.join(plan::NODE_KEY);
    let is_key_new = !is_present(&key_file)?;
    let key = NodeKey::from_text(&read_or_create_random(&key_file)?);
    let key = key.ok_or_else(|| StartupError::NodeKey { path: key_file.display().to_string() })?;
    let lineage = files.load()?.layout.map(|bytes| Lineage::decode(&bytes)).transpose();
    let path = files.path(StateFile::Layout).display().to_string();
    let lineage = lineage.map_err(|reason| StartupError::InvalidLayout { path, reason })?;
    let has_role = lineage.as_ref().is_some_and(|lineage| lineage.role(key.id()).is_some());
    let Origin { cluster, is_restored } = match lineage.as_ref().and_then(Lineage::cluster) {
        Some(cluster) => Origin { cluster: Some(cluster), is_restored: false },
        None => read_origin(meta)?,
    };
    keyring.name = progress.name.clone().or(keyring.name);
    let clock = Clock::start();
    let request = Request::Join(JoinRequest {
        name: keyring.name.clone().unwrap_or_else(machine::hostname),
        is_name_chosen: progress.name.is_some(),
        clock: clock.now().wall,
        cluster,
        is_restored,
    });
    let identity = Identity {
        preferred_secrets: vec![token.secret.0],
        versions: join::PROTOCOL_VERSIONS,
        ..Identity::new(key.to_bytes(), token.secret.0, machine::has_aes())
    };
    let seed = Seed::new(random_bytes()?);
    let welcome = connect_to::<R>(&token.address).await.and_then(|stream| {
        let connection = Connection::dial(&identity, Some(token.node), seed, clock.now());
        request_welcome(stream, connection, &request, clock)
    });
    if is_key_new && welcome.as_ref().is_err_and(|error| !error.may_have_used_token()) {
        fs::remove_file(&key_file).map_err(startup_error(&key_file))?;
    }
    let welcome =
        welcome.map_err(|error| StartupError::explained(error.explain(&token.address)))?;
    if !has_role {
        super::join_options::adopt_options(setup, welcome.options.as_ref())?;
    }
    store_secrets(setup, &welcome)?;
    keyring.accept_welcome(&token, &welcome);
    // A member may see the token of another node in its environment.
    let inherits_name = progress.name.is_none() && !has_role;
    let predecessor = welcome.predecessor.as_ref().filter(|_| inherits_name);
    keyring.name = predecessor.and_then(|it| it.name.clone()).or(keyring.name);
    let saved = files.save(StateFile::Keyring, &keyring.encode());
    saved.map_err(startup_error(&files.path(StateFile::Keyring)))?;
    progress.accept_welcome(&welcome, key.id(), &store_dir.data.lock().facts);
    save_progress(meta, progress)
}

fn store_secrets(setup: &Setup, welcome: &Welcome) -> Result<(), StartupError> {
    let meta = Path::new(&setup.metadata_dir);
    let secret = welcome.first_secret.0;
    let mut own_keys = setup.config.encryption_keys.iter().take(1);
    if (welcome.keyring.ban.is_none() && setup.rpc_secret.is_some_and(|own| own != secret))
        || own_keys.any(|own| !welcome.has_key(own))
    {
        return Err(StartupError::explained(
            "cannot join: the rpc_secret or encryption_key of this node is not that of the \
             cluster. Remove both settings, and run the same command again",
        ));
    }
    write_if_changed(&meta.join(plan::RPC_SECRET), &identity::format_secret(secret))?;
    let keys: String =
        welcome.configured_keys.iter().map(|key| identity::format_secret(key.0)).collect();
    add_key_lines(meta, &keys)
}

async fn connect_to<R: Runtime>(address: &str) -> Result<TcpStream, JoinError> {
    let found = resolve_address(address.to_owned()).await;
    let found = found.map_err(|error| JoinError::Lookup(error.to_string()))?;
    // A join must also pass a path that drops large packets. Other systems refuse the option.
    let segment_size = cfg!(target_os = "linux").then_some(SMALL_SEGMENT);
    let connected = connect_to_any::<R>(&found, segment_size).await;
    let stream = connected.and_then(|(stream, _)| clone_as_blocking::<R>(&stream));
    stream.map_err(|error| JoinError::Connect(error.to_string()))
}

fn clone_as_blocking<R: Runtime>(stream: &R::Stream) -> io::Result<TcpStream> {
    let stream = TcpStream::from(R::socket_fd(stream).try_clone_to_owned()?);
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(RETRY_DELAY))?;
    Ok(stream)
}

/// Asks until the inviting node has saved that this one is admitted.
fn request_welcome(
    mut stream: TcpStream,
    mut connection: Connection,
    request: &Request,
    clock: Clock,
) -> Result<Welcome, JoinError> {
    let mut input = BytesMut::new();
    let deadline = clock.mono().after(STEP_TIMEOUT);
    let failed = |error: PeerError| JoinError::Unanswered(error.to_string());
    loop {
        let message = rpc::encode_request(request, Bytes::new());
        connection
            .request(clock.now(), Priority::Control, message, STEP_TIMEOUT)
            .map_err(failed)?;
        let answer = loop {
            match connection.poll_event() {
                Some(Event::Response { result, .. }) => break result,
                Some(_) => {}
                None => exchange_bytes(&mut stream, &mut connection, &mut input, clock)
                    .map_err(JoinError::Wire)?,
            }
        };
        match answer.and_then(|message| rpc::decode_reply(&message)) {
            Ok(Reply::Join(welcome)) => return welcome.map(|it| *it).map_err(JoinError::Refused),
            Ok(Reply::Failed(PeerError::Busy)) if clock.mono() < deadline => {
                std::thread::sleep(RETRY_DELAY)
            }
            Ok(Reply::Failed(error)) | Err(error) => return Err(failed(error)),
            Ok(_) => return Err(failed(PeerError::Malformed)),
        }
    }
}

fn exchange_bytes(
    stream: &mut TcpStream,
    connection: &mut Connection,
    input: &mut BytesMut,
    clock: Clock,
) -> Result<(), WireError> {
    let mut output = BytesMut::new();
    let mut buffer = [0; 4096];
    connection.handle_timeout(clock.now())?;
    connection.poll_output(clock.now(), &mut output);
    match stream.write_all(&output).and_then(|()| stream.read(&mut buffer)) {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
            Ok(())
        }
        Ok(0) | Err(_) => Err(connection.close()),
        Ok(count) => {
            input.extend_from_slice(&buffer[..count]);
            connection.handle_input(clock.now(), input)
        }
    }
}

impl PendingJoin<'_> {
    /// Asks for the role of the running node. Returns the message for the operator.
    pub(super) async fn finish<R: Runtime>(
        self,
        host: &Arc<Host<R>>,
    ) -> Result<String, StartupError> {
        let token = &self.progress.token;
        let contact = Contact { id: Some(token.node), address: token.address.clone() };
        host.with_node_now(|node, now| node.connect(now, contact));
        let view = host.with_node(|node| Arc::clone(node.view()));
        let (task, result) =
            join::create_role_task(view, &self.progress, Seed::new(random_bytes()?));
        drive_task(host, task, None).await;
        let text = match result.get().expect("the task is done").clone() {
            Ok(text) => text,
            Err(reason) if !self.is_resumed => return Err(StartupError::explained(reason)),
            // The inviting node may be gone for good, and others can give this one a role.
            Err(reason) => {
                if host.with_node(|node| node.lineage().role(host.id).is_none()) {
                    if self.exits {
                        return Err(StartupError::explained(reason));
                    }
                    log::warn!("{reason}");
                    return Ok(String::new());
                }
                String::new()
            }
        };
        write_if_changed(&self.meta.join(plan::JOINED_FILE), &token.id())?;
        remove_progress(self.meta)?;
        Ok(text)
    }
}
