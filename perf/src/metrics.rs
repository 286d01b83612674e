//! The metrics of our broker's nodes.

use anyhow::{Context as _, ensure};

use crate::api::Api;

/// One scrape of every node.
pub struct Metrics(Vec<String>);

impl Metrics {
    pub async fn scrape(apis: &[Api]) -> anyhow::Result<Self> {
        let mut pages = Vec::new();
        for api in apis {
            let response = api.request("GET /metrics", "").await?;
            ensure!(response.status == 200, "/metrics on {} returned status {}", api.addr, response.status);
            pages.push(response.body);
        }
        Ok(Self(pages))
    }

    /// Each node's value of a series. The name includes the labels.
    pub fn values(&self, series: &str) -> anyhow::Result<Vec<f64>> {
        let value = |line: &str| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok();
        let values: Option<_> = self.0.iter().map(|page| page.lines().find_map(value)).collect();
        values.with_context(|| format!("a node does not export `{series}`"))
    }

    pub fn sum(&self, series: &str) -> anyhow::Result<f64> {
        Ok(self.values(series)?.into_iter().sum())
    }

    pub fn max(&self, series: &str) -> anyhow::Result<f64> {
        Ok(self.values(series)?.into_iter().fold(0.0, f64::max))
    }

    /// The checkpoints of each node's session log since its start.
    pub fn checkpoints(&self) -> anyhow::Result<Vec<f64>> {
        self.values("ciqadamq_session_store_checkpoints_total")
    }

    /// A number that rises with each election in the session log or the user log.
    pub fn terms(&self) -> anyhow::Result<f64> {
        Ok(self.max("ciqadamq_sessions_raft_term")? + self.max("ciqadamq_users_raft_term")?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_is_found_by_its_whole_name_on_every_node() {
        let metrics = Metrics(vec!["# HELP a x\nab 9\na 1\nr{role=\"leader\"} 1\n".into(), "a 2\n".into()]);
        assert_eq!(metrics.values("a").unwrap(), [1.0, 2.0]);
        assert_eq!(metrics.sum("a").unwrap(), 3.0);
        assert_eq!(metrics.max("a").unwrap(), 2.0);
        assert!(metrics.values("ab").is_err());
    }
}
