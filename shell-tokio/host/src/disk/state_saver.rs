//! The thread that writes the node's small files.

use std::{
    io,
    sync::mpsc::{self, Sender},
    thread,
};

use mews_core::{effect::EffectId, node::StateFile};

use crate::{disk::state_files::StateFiles, start::abort::AbortOnPanic};

/// The queue of the thread. It needs no bound here: the node saves its layout only after the last
/// save has ended. It saves its peers every few seconds at most, which is a few KiB each, even
/// while a disk hangs.
#[derive(Debug)]
pub struct StateSaver(Sender<(EffectId, StateFile, Vec<u8>)>);

impl StateSaver {
    /// Starts the thread. It writes in the order of the calls, and reports each result. It ends
    /// with the last `StateSaver`.
    pub fn start(
        state: StateFiles,
        on_saved: impl Fn(EffectId, Result<(), String>) + Send + 'static,
    ) -> io::Result<Self> {
        let (queue, saves) = mpsc::channel::<(EffectId, StateFile, Vec<u8>)>();
        thread::Builder::new().name("saver".to_owned()).spawn(move || {
            let _abort = AbortOnPanic::new("the thread that saves the node's state");
            for (id, file, bytes) in saves {
                on_saved(id, state.save(file, &bytes).map_err(|error| error.to_string()));
            }
        })?;
        Ok(Self(queue))
    }

    /// Queues the durable replacement of a file.
    pub fn save(&self, id: EffectId, file: StateFile, bytes: Vec<u8>) {
        self.0.send((id, file, bytes)).expect("the thread ends with the process");
    }
}
