//! This build can ask no HashiCorp Vault and no OpenBao.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_secrets::{SetupError, Source};

use crate::values::Config;

pub fn source(
    _: &Config,
    _: String,
    _: Duration,
    _: Duration,
    _: Option<PathBuf>,
) -> Result<Arc<dyn Source>, SetupError> {
    Err(SetupError::NotInThisBuild)
}
