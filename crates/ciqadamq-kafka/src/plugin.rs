//! The two plugins. Each runs one worker for each of its queues or consumers, and handles no hook.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::anyhow;
use async_trait::async_trait;
use ciqadamq_broker::{BridgeReporter, Bridges};
use ciqadamq_core::watched;
use prometheus::Registry;
use rmqtt::context::ServerContext;
use rmqtt::plugin::{DynPlugin, DynPluginResult, PackageInfo, Plugin};
use serde_json::{Value, json};

use crate::client::{Worker, consumer, producer};
use crate::egress::EgressRoute;
use crate::metrics::Metrics;
use crate::{EGRESS, INGRESS, egress, ingress};

/// The first part of each queue's Share Name. Stored groups have it.
const QUEUE_KIND: &str = "kafka";
/// Names the stored session that lists the ingress entries that have started.
const INGRESS_MEMORY: &str = "kafka-ingress";

/// Finds the keys in the file of the plugin with this name that are probably misspelt.
type MisspeltKeys = Box<dyn Fn(&str) -> Vec<String> + Send + Sync>;

/// Registers both plugins, and starts those for whose name `starts` is true. Call it before [`Bridges::start`].
///
/// Their workers begin when the node has started, and end when the plugin is stopped or the bridges are drained.
pub async fn register(
    scx: &ServerContext,
    bridges: Arc<Bridges>,
    registry: &Registry,
    starts: impl Fn(&str) -> bool,
    misspelt_keys: MisspeltKeys,
) -> rmqtt::Result<()> {
    let shared = Arc::new(Shared { scx: scx.clone(), bridges, metrics: Metrics::register(registry)?, misspelt_keys });
    for name in [EGRESS, INGRESS] {
        let shared = shared.clone();
        let factory = move || -> DynPluginResult {
            let (settings, workers) = (Value::Null, Vec::new());
            let plugin = Bridge {
                name,
                shared: shared.clone(),
                is_stopped: Arc::default(),
                settings,
                workers,
                file_fault: None,
            };
            Box::pin(async { Ok(Box::new(plugin) as DynPlugin) })
        };
        scx.plugins.register(name, starts(name), false, factory).await?;
    }
    Ok(())
}

struct Shared {
    scx: ServerContext,
    bridges: Arc<Bridges>,
    metrics: Metrics,
    misspelt_keys: MisspeltKeys,
}

struct Bridge {
    name: &'static str,
    shared: Arc<Shared>,
    /// Ends the workers of the latest start.
    is_stopped: Arc<AtomicBool>,
    /// For rmqtt-http-api: the file without its properties, and a description of each worker.
    settings: Value,
    workers: Vec<Value>,
    /// Keeps the misspelt keys of the file on the list of problems.
    file_fault: Option<BridgeReporter>,
}

impl Bridge {
    fn start_egress(&mut self) -> rmqtt::Result<()> {
        let settings: egress::Settings = self.shared.scx.plugins.read_config(self.name)?;
        self.settings = serde_json::to_value(&settings)?;
        let routes = settings.routes().map_err(|problem| anyhow!(problem))?;
        let bridges = &self.shared.bridges;
        let queue =
            |route: &EgressRoute| bridges.queue(QUEUE_KIND, &route.queue_name, &route.filter, Some(route.limits));
        let queues: Vec<_> = routes.iter().map(queue).collect();
        bridges.keep_only(QUEUE_KIND, &queues);
        for (route, queue) in routes.into_iter().zip(queues) {
            let node = self.shared.scx.node.id();
            let reporter = self.reporter("egress", route.bridge()).for_queues(QUEUE_KIND, &route.queue_name);
            let worker = self.add_worker("egress", route.bridge(), route.index, route.client_id(node), reporter);
            tokio::spawn(watched("a Kafka producer", producer::run(worker, route, queue)));
        }
        Ok(())
    }

    fn start_ingress(&mut self) -> rmqtt::Result<()> {
        let settings: ingress::Settings = self.shared.scx.plugins.read_config(self.name)?;
        self.settings = serde_json::to_value(&settings)?;
        for source in settings.sources().map_err(|problem| anyhow!(problem))? {
            let node = self.shared.scx.node.id();
            let reporter = self.reporter("ingress", source.bridge());
            let worker = self.add_worker("ingress", source.bridge(), source.index, source.client_id(node), reporter);
            let publisher = self.shared.bridges.publisher(source.stored_expiry());
            consumer::spawn(worker, source, publisher, self.shared.bridges.memory(INGRESS_MEMORY))?;
        }
        Ok(())
    }

    /// A key such as `enabled` or `durabel` turns off a bridge or its protection, and nothing else would show that.
    fn report_misspelt_keys(&self) -> Option<BridgeReporter> {
        let keys = Some((self.shared.misspelt_keys)(self.name)).filter(|keys| !keys.is_empty())?;
        let reporter = self.reporter(if self.name == EGRESS { "egress" } else { "ingress" }, "");
        reporter.set_fault(
            &format!("ignores unknown keys in {}.toml: {}", self.name, keys.join(", ")),
            "Compare their names and places with the sample in configs/plugins, and restart the node.",
        );
        Some(reporter)
    }

    fn reporter(&self, direction: &str, bridge: &str) -> BridgeReporter {
        self.shared.bridges.reporter(format!("Kafka {direction} {bridge}").trim_end())
    }

    fn add_worker(
        &mut self,
        direction: &str,
        bridge: &str,
        index: usize,
        client_id: Option<String>,
        reporter: BridgeReporter,
    ) -> Arc<Worker> {
        self.workers.push(json!({"name": bridge, "entry_idx": index, "client_id": client_id}));
        let counters = self.shared.metrics.of(direction, bridge);
        Arc::new(Worker::new(bridge, self.shared.scx.node.id(), counters, reporter, self.is_stopped.clone()))
    }
}

impl PackageInfo for Bridge {
    fn name(&self) -> &str {
        self.name
    }

    fn descr(&self) -> Option<&str> {
        Some(env!("CARGO_PKG_DESCRIPTION"))
    }
}

#[async_trait]
impl Plugin for Bridge {
    async fn start(&mut self) -> rmqtt::Result<()> {
        self.is_stopped = Arc::default();
        self.file_fault = self.report_misspelt_keys();
        if self.name == EGRESS { self.start_egress() } else { self.start_ingress() }
    }

    /// The queues of the egress stay, and go on filling.
    async fn stop(&mut self) -> rmqtt::Result<bool> {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.workers.clear();
        self.file_fault = None;
        Ok(true)
    }

    async fn get_config(&self) -> rmqtt::Result<Value> {
        Ok(self.settings.clone())
    }

    /// The file is read at each start.
    async fn load_config(&mut self) -> rmqtt::Result<()> {
        Ok(())
    }

    async fn attrs(&self) -> Value {
        json!({"bridges": self.workers})
    }
}
