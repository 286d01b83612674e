//! Calls Kubernetes' API server with the service account of this pod.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::Ipv6Addr;
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context as _, anyhow, bail};
use reqwest::{Certificate, Client, Method, StatusCode};
use serde_json::{Value, json};

use super::plan::{Pod, StatefulSet};
use super::scale::Scale;
use crate::remote::Failure;
use crate::remote::api::encode;

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct ApiServer {
    client: Client,
    base_url: String,
    namespace: String,
}

impl ApiServer {
    pub(crate) fn of_this_pod() -> Result<Self, Failure> {
        Self::open()
            .map_err(|error| Failure::Usage(format!("{error:#}; run this command in a pod with a service account")))
    }

    /// The StatefulSet and its pods.
    pub(crate) async fn stateful_set(&self, name: &str) -> anyhow::Result<StatefulSet> {
        let set = self.get_stateful_set(name).await?.with_context(|| format!("there is no StatefulSet `{name}`"))?;
        let status = &set["status"];
        if set["metadata"]["generation"] != status["observedGeneration"] {
            bail!("the StatefulSet controller has not seen the change");
        }
        let replicas = set["spec"]["replicas"].as_u64().unwrap_or(0);
        let mut pods = BTreeMap::new();
        // A list would need the right to read all pods of the namespace.
        for id in 1..=replicas {
            let pod = self.call(Method::GET, &self.pod_path(&format!("{name}-{id}")), None).await?;
            let pod = pod.filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
            pods.extend(pod.map(|pod| (id, read_pod(&pod, &status["updateRevision"]))));
        }
        Ok(StatefulSet { replicas, available: status["availableReplicas"].as_u64().unwrap_or(0), pods })
    }

    /// A StatefulSet that does not exist has no pods.
    pub async fn scale(&self, name: &str) -> anyhow::Result<Scale> {
        let set = self.get_stateful_set(name).await?.unwrap_or_default();
        let count = |value: &Value| value.as_u64().unwrap_or(0);
        Ok(Scale { replicas: count(&set["spec"]["replicas"]), ready: count(&set["status"]["readyReplicas"]) })
    }

    pub(crate) async fn evict(&self, pod: &Pod) -> anyhow::Result<()> {
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name},
            "deleteOptions": not_its_successor(pod)});
        self.call(Method::POST, &format!("{}/eviction", self.pod_path(&pod.name)), Some(eviction)).await.map(drop)
    }

    pub async fn delete(&self, pod: &Pod) -> anyhow::Result<()> {
        self.call(Method::DELETE, &self.pod_path(&pod.name), Some(not_its_successor(pod))).await.map(drop)
    }

    fn open() -> anyhow::Result<Self> {
        let host = env::var("KUBERNETES_SERVICE_HOST").ok().filter(|host| !host.is_empty());
        let port = env::var("KUBERNETES_SERVICE_PORT").ok().and_then(|port| port.parse::<u16>().ok());
        let (host, port) =
            host.zip(port).context("KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT name no host and port")?;
        let authorities = Certificate::from_pem_bundle(account_file("ca.crt")?.as_bytes());
        let authorities = authorities.with_context(|| format!("`{ACCOUNT}/ca.crt`"))?;
        // No proxy and no other host may see the token.
        let builder = Client::builder().no_proxy().redirect(reqwest::redirect::Policy::none());
        let builder = builder.use_rustls_tls().tls_built_in_root_certs(false).timeout(TIMEOUT);
        let client = authorities.into_iter().fold(builder, reqwest::ClientBuilder::add_root_certificate).build();
        let client = client.context("HTTP client cannot be set up")?;
        Ok(Self { client, base_url: base_url(&host, port), namespace: account_file("namespace")? })
    }

    async fn get_stateful_set(&self, name: &str) -> anyhow::Result<Option<Value>> {
        let path = format!("apis/apps/v1/namespaces/{}/statefulsets/{}", self.namespace, encode(name));
        self.call(Method::GET, &path, None).await
    }

    fn pod_path(&self, name: &str) -> String {
        format!("api/v1/namespaces/{}/pods/{}", self.namespace, encode(name))
    }

    /// Returns `None` if the object does not exist.
    async fn call(&self, method: Method, path: &str, body: Option<Value>) -> anyhow::Result<Option<Value>> {
        // The kubelet renews the token.
        let mut request =
            self.client.request(method, format!("{}/{path}", self.base_url)).bearer_auth(account_file("token")?);
        if let Some(body) = body {
            request = request.json(&body);
        }
        let response = request.send().await.context("Kubernetes' API server")?;
        let status = response.status();
        let body = response.json::<Value>().await.context("Kubernetes' API server")?;
        match status {
            StatusCode::NOT_FOUND => Ok(None),
            _ if status.is_success() => Ok(Some(body)),
            _ => Err(anyhow!("Kubernetes responded with {status}: {}", text(&body["message"]))),
        }
    }
}

/// Some providers give the API server's name instead of its address.
fn base_url(host: &str, port: u16) -> String {
    if host.parse::<Ipv6Addr>().is_ok() { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") }
}

fn account_file(name: &str) -> anyhow::Result<String> {
    let content = fs::read_to_string(format!("{ACCOUNT}/{name}"));
    Ok(content.with_context(|| format!("`{ACCOUNT}/{name}`"))?.trim().to_owned())
}

/// Options for a deletion that spare a newer pod of the same name.
fn not_its_successor(pod: &Pod) -> Value {
    json!({"preconditions": {"uid": pod.uid}})
}

fn read_pod(pod: &Value, wanted_revision: &Value) -> Pod {
    let (metadata, status) = (&pod["metadata"], &pod["status"]);
    let conditions = || status["conditions"].as_array().into_iter().flatten();
    let is_ready = conditions().any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
    let unscheduled = conditions().find(|condition| condition["type"] == "PodScheduled").map(|found| &found["message"]);
    let waiting = &status["containerStatuses"][0]["state"]["waiting"]["reason"];
    let reason = unscheduled.into_iter().chain([waiting]).find(|reason| reason.is_string());
    Pod {
        name: text(&metadata["name"]),
        uid: text(&metadata["uid"]),
        is_outdated: metadata["labels"]["controller-revision-hash"] != *wanted_revision,
        has_machine: pod["spec"]["nodeName"].is_string(),
        unready: (!is_ready).then(|| text(reason.unwrap_or(&status["phase"]))),
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
