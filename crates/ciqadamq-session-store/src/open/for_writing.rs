//! Opens a store for a [`Store`](crate::Store), which goes on writing it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::{Condvar, Mutex};

use super::{Failure, Loaded, cut_offs, load};
use crate::base::{Base, Meta};
use crate::clock::now;
use crate::core::{Core, Frame};
use crate::journal::Journal;
use crate::state::State;
use crate::store::{Disk, Inner, Tally};
use crate::{Durability, Millis, OpenError, StoreConfig};

pub(crate) fn open(config: StoreConfig) -> Result<Inner, OpenError> {
    let mut state = State { next_session: 1, next_message: 1, ..State::default() };
    let (disk, last, frame_at, log_bytes) = if config.durability == Durability::Memory {
        // Other nodes identify messages by number, so do not reuse those of the previous process.
        state.next_message = (now().unsigned_abs() << 10).max(1);
        state.in_memory = Some(HashMap::new());
        (None, now(), 0, 0)
    } else {
        let (opened, last) = open_disk(&config, &mut state)?;
        let (end, bytes) = {
            let journal = opened.journal.lock();
            (journal.end(), journal.bytes())
        };
        (Some(opened), last, end, bytes)
    };
    let mut core = Core {
        state,
        frame: Frame::default(),
        frame_at,
        fault: None,
        mending: false,
        folded: 0,
        unsettled: false,
        doubtful: HashSet::new(),
        short: None,
        closed: false,
        volatile: disk.is_none(),
        enough: 0,
    };
    cut_offs(&mut core.state, last).into_iter().for_each(|command| core.push(command));
    // Use the size of the files and not of their frames, because each start adds a segment.
    let checkpoint_wanted = AtomicBool::new(log_bytes >= config.checkpoint_bytes);
    Ok(Inner {
        config,
        core: Mutex::new(core),
        wake: Condvar::new(),
        disk,
        faulted: AtomicBool::new(false),
        checkpoint_wanted,
        fold: Condvar::new(),
        folding: Mutex::new(()),
        tally: Tally::default(),
    })
}

/// Also returns when the store was last alive.
fn open_disk(config: &StoreConfig, state: &mut State) -> Result<(Disk, Millis), OpenError> {
    let Loaded { base, meta, mut journal, last_alive } = load(config, state)?;
    begin_log(&base, meta, &mut journal).map_err(|error| error.at(&config.path))?;
    let segments = journal.segments();
    let disk = Disk { store: meta.store, segments, journal: Mutex::new(journal), base: Mutex::new(Arc::new(base)) };
    Ok((disk, last_alive))
}

fn begin_log(base: &Base, meta: Meta, journal: &mut Journal) -> Result<(), Failure> {
    if !meta.has_log {
        // Create the log before any write is acknowledged. From now on, a missing log counts as damage.
        if journal.segments().start().is_none() {
            journal.rotate()?;
        }
        base.finish(Meta { has_log: true, ..meta })?;
    }
    Ok(())
}
