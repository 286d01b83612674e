//! Judges a change of the number of pods when no broker responds, so that the members are unknown.

#[cfg(test)]
mod tests;

use anyhow::anyhow;

/// The pods of a StatefulSet, as Kubernetes counts them.
#[derive(Debug)]
pub(super) struct Scale {
    pub replicas: u64,
    pub ready: u64,
}

impl Scale {
    /// Why the change to this number of pods is safe, or why it may not be.
    pub(crate) fn check_change(&self, replicas: u64) -> anyhow::Result<&'static str> {
        if replicas >= self.replicas {
            Ok("the change removes no pod")
        } else if self.ready == 0 {
            // The change may be the repair.
            Ok("no pod is ready, so there is no quorum to protect")
        } else {
            Err(anyhow!("{} of {} pods are ready, and replicas falls to {replicas}", self.ready, self.replicas))
        }
    }
}
