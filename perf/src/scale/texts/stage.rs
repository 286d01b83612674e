//! A node from `ciqadamq init` with its backend and its people, and the counters that can be read from outside.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::app::{App, Counts};
use super::ledger::Ledger;
use super::people::{self, People};
use super::syncs::Syncs;
use super::{Args, Variant, web, worker};
use crate::api::Api;
use crate::broker::Setup;
use crate::scale::ledger::wait_for_all;
use crate::scale::results::Results;
use crate::scale::site::{self, Site, uuid};
use crate::{init, process};

const CALM: Duration = Duration::from_millis(500);
const WIDE: &str = "[http_groups.backend]\nmax_event_requests = 16\n";

/// Tasks on the load's one thread. Dropping the set ends them.
pub type Tasks = JoinSet<anyhow::Result<()>>;

pub struct Stage {
    pub site: Site,
    pub people: People,
    pub ledger: Rc<Ledger>,
    app: Rc<App>,
    syncs: Syncs,
}

/// The counters at one moment.
pub struct Reading {
    pub cpu: Duration,
    pub load_cpu: Duration,
    pub syncs: u64,
    pub backend: Counts,
}

impl Stage {
    /// Also returns the tasks of the backend and the devices, which end only with an error.
    pub async fn start(
        args: &Args,
        variant: Variant,
        binary: &Path,
        results: &mut Results,
    ) -> anyhow::Result<(Self, Tasks)> {
        let listener = if variant.is_worker() { None } else { Some(TcpListener::bind("127.0.0.1:0").await?) };
        let mut options = Vec::new();
        if let Some(listener) = &listener {
            options.push(format!("--backend=http://{}/events", listener.local_addr()?));
        }
        if variant.has_batches() {
            options.push("--preset=chat".into());
        }
        let sections = if variant == Variant::Wide { WIDE.into() } else { String::new() };
        let syncs = Syncs::build()?;
        let setup =
            Setup { own: Some(binary.into()), init: Some(options), sections, env: syncs.variables(), ..Setup::of(0) };
        let users = usize::from(args.users);
        let site = Site::start(&setup, users * site::DEVICES, uuid, results).await?;

        let ledger = Rc::new(Ledger::default());
        let app = Rc::new(App::new(Duration::from_millis(args.backend_ms), ledger.clone()));
        let mut tasks = Tasks::new();
        if let Some(listener) = listener {
            let api = Api { addr: site.broker.apis[0].addr, token: init::backend_token(&site.broker.node_dir(0))? };
            tasks.spawn_local(web::serve(listener, app.clone(), api));
        } else {
            worker::start(&site, &app, &mut tasks).await?;
        }
        results.status("the devices log in");
        let people = People::gather(&site, users, &ledger, &mut tasks).await?;
        Ok((Self { site, people, ledger, app, syncs }, tasks))
    }

    /// Waits until the backend has the presence events of the logins, and the broker is calm.
    pub async fn settle(&self, results: &Results) -> anyhow::Result<()> {
        let missing = || self.people.presence_events().saturating_sub(self.app.counts().presence_events);
        wait_for_all(missing, results).await.context("the backend lacks presence events")?;
        self.site.settle(CALM, results).await
    }

    pub fn read(&self) -> anyhow::Result<Reading> {
        Ok(Reading {
            cpu: self.site.cpu()?,
            load_cpu: process::cpu(&[std::process::id()]).context("cannot read the load's CPU time")?,
            syncs: self.syncs.count()?,
            backend: self.app.counts(),
        })
    }

    /// Fails unless each offline device has all its texts in its queue, once each.
    pub async fn check_offline_queues(&self) -> anyhow::Result<()> {
        let mut checked = 0;
        let mut after = Some(String::new());
        while let Some(query) = after {
            let route = format!("GET /api/v1/sessions?online=false&limit=1000{query}");
            let page: Value = serde_json::from_str(&self.site.broker.apis[0].request(&route, "").await?.body)?;
            for session in page["sessions"].as_array().with_context(|| format!("{route} returned {page}"))? {
                let expected = self.ledger.queued(people::user_of(session["userid"].as_str().unwrap_or_default())?);
                ensure!(session["queued"] == expected, "a device must have {expected} queued texts: {session}");
                checked += 1;
            }
            after = page["next"].as_str().map(|next| format!("&after={next}"));
        }
        let offline = (0..self.site.users).filter(|user| !people::is_online(*user)).count() * people::DEVICES;
        ensure!(checked == offline, "{checked} devices are offline instead of {offline}");
        Ok(())
    }
}
