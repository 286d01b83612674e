//! `auth.pepper_file`: the pepper that the package creates.

use anyhow::{Context as _, ensure};
use ciqadamq_core::{Secret, SecretName};
use ciqadamq_os::files;
use ciqadamq_secrets::{Setup, value};

use crate::Config;

/// The longest secret, with room for UTF-16 and blank lines.
const FILE_BYTES_MAX: u64 = 3 * value::VALUE_BYTES_MAX as u64;

/// Takes the pepper from `auth.pepper_file`, unless `auth.pepper` is set or the secrets come from a provider.
///
/// # Errors
/// If the file exists and cannot be read, or holds no valid pepper. A missing file means no pepper.
pub fn add_pepper_file(config: &Config, setup: &mut Setup) -> anyhow::Result<()> {
    let is_needed = setup.source.is_none() && setup.configured.pepper.is_none();
    let Some(path) = config.auth.pepper_file.as_ref().filter(|_| is_needed) else { return Ok(()) };
    let explain = |error| ciqadamq_os::permissions::explain_read(path, error);
    let read = || {
        if !path.try_exists().map_err(explain)? {
            return Ok(None);
        }
        ensure!(path.is_file(), "it is not a regular file");
        Ok(Some(value::check(SecretName::Pepper, Secret::new(files::read(path, FILE_BYTES_MAX)?).expose())?))
    };
    setup.configured.pepper = read().with_context(|| format!("auth.pepper_file: cannot use `{}`", path.display()))?;
    Ok(())
}
