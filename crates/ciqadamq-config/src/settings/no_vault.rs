//! The stub for builds without support for HashiCorp Vault and OpenBao.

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
