//! Finds the configuration file, and checks the files that it names.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ciqadamq_os::permissions::explain_read;
use ciqadamq_secrets::SecretId;

use super::certificates::CertificateFile;
use super::read::Reading;
use super::{Config, HTTP_GROUPS, SecretsProvider};

/// The limit of a configuration file, an included file or a plugin's file. It has room for 50,000 ACL rules.
pub const FILE_BYTES_MAX: u64 = 8 << 20;

/// Where the configuration came from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// `--config`
    Option(PathBuf),
    /// `CIQADAMQ_CONFIG`
    Variable(PathBuf),
    /// A file that was found in one of the default places.
    Found(PathBuf),
    /// No file was found, so the built-in defaults apply.
    BuiltIn,
}

impl Source {
    /// The file, if there is one.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Option(path) | Self::Variable(path) | Self::Found(path) => Some(path),
            Self::BuiltIn => None,
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Option(path) => write!(f, "{} (--config)", path.display()),
            Self::Variable(path) => write!(f, "{} (CIQADAMQ_CONFIG)", path.display()),
            Self::Found(path) => write!(f, "{}", path.display()),
            Self::BuiltIn => f.write_str("built-in defaults (no config.toml, no configs/ciqadamq.toml)"),
        }
    }
}

/// Chooses the file: the option, else the variable, else the first of the usual places that exists.
pub(crate) fn locate(option: Option<&Path>, variable: Option<&Path>, exists: impl Fn(&Path) -> bool) -> Source {
    if let Some(path) = option {
        return Source::Option(path.into());
    }
    if let Some(path) = variable.filter(|path| !path.as_os_str().is_empty()) {
        return Source::Variable(path.into());
    }
    let usual = ["config.toml", "configs/ciqadamq.toml"].map(Path::new);
    usual.into_iter().find(|path| exists(path)).map_or(Source::BuiltIn, |path| Source::Found(path.into()))
}

/// Reports a problem for each file that the configuration names and that cannot be used. Returns the warnings.
pub fn check(reading: &mut Reading, known_plugins: &[&str]) -> Vec<String> {
    let mqtt = &reading.config.mqtt;
    let named = [
        ("mqtt.tls_cert", mqtt.tls_cert.clone()),
        ("mqtt.tls_key", mqtt.tls_key.clone()),
        ("mqtt.tls_client_ca", mqtt.tls_client_ca.clone()),
        ("cluster.peer_ca", reading.config.cluster.peer_ca.clone()),
    ];
    let mut warnings = Vec::new();
    let named_count = named.iter().filter(|(_, path)| path.is_some()).count();
    let mut readable = 0;
    for (key, path) in named.into_iter().filter_map(|(key, path)| Some((key, path?))) {
        if let Err(error) = std::fs::File::open(&path)
            .and_then(|file| if file.metadata()?.is_file() { Ok(()) } else { Err(std::io::Error::other("not a file")) })
        {
            reading.complain(key, format!("`{}` cannot be read: {}", path.display(), explain_read(&path, error)));
        } else {
            readable += 1;
        }
    }
    // The gate, which will use the files, checks that they are valid and belong together.
    if let (Some(cert), Some(key)) = (reading.config.mqtt.tls_cert.clone(), reading.config.mqtt.tls_key.clone())
        && readable == named_count
        && let Err(error) = ciqadamq_gate::tls_config(&cert, &key, reading.config.mqtt.tls_client_ca.as_deref())
    {
        reading.complain("mqtt.tls_cert", error.to_string());
    }
    check_api_tls(reading);
    check_management_tls(reading);
    warnings.extend(certificate_warnings(&reading.config));
    warnings.extend(unused_headers(&reading.config));
    if let Some(dir) = reading.config.plugins.dir.clone() {
        match std::fs::read_dir(&dir) {
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                let text = format!("cannot read directory `{}`: {}", dir.display(), explain_read(&dir, error));
                reading.complain("plugins.dir", text);
            }
            Err(error) => {
                let text = format!("cannot read directory `{}`: {error}; create it or remove the key", dir.display());
                reading.complain("plugins.dir", text);
            }
            Ok(entries) => {
                for name in entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned()) {
                    if name.strip_suffix(".toml").is_some_and(|plugin| {
                        !known_plugins.contains(&plugin) && super::checks::missing_feature(plugin).is_none()
                    }) {
                        warnings.push(format!(
                            "plugins.dir: `{name}` in `{}` belongs to no plugin of this build",
                            dir.display()
                        ));
                    }
                }
            }
        }
    }
    warnings
}

/// Invalid dates cause only warnings, because a node with an expired certificate still serves its other listeners and
/// its peers. So does a refusal by the other nodes, whose authorities may differ from this node's.
fn certificate_warnings(config: &Config) -> Vec<String> {
    let now = SystemTime::now();
    let warning = |file: CertificateFile| {
        // A file that cannot be read has been reported as a problem.
        let problem = file.validity().ok()?.problem(now)?;
        Some(format!("{}: `{}` {problem}", file.key, file.path.display()))
    };
    let refusal = config.refusal_by_nodes().map(|refusal| format!("{}: {refusal}", refusal.key()));
    config.certificate_files().into_iter().filter_map(warning).chain(refusal).collect()
}

/// Warns of each file with headers that its HTTP group does not ask for.
fn unused_headers(config: &Config) -> Vec<String> {
    let dir = config.secrets.dir.as_ref().filter(|_| config.secrets.provider() == SecretsProvider::Files);
    let Some(dir) = dir else { return Vec::new() };
    let mut warnings = Vec::new();
    for (name, group) in &config.http_groups {
        let path = dir.join(SecretId::WebhookHeaders(name.as_str().into()).short());
        if !group.headers.are_needed() && path.exists() {
            warnings
                .push(format!("`{}` has no effect without `headers = true` in [{HTTP_GROUPS}.{name}]", path.display()));
        }
    }
    warnings
}

fn check_api_tls(reading: &mut Reading) {
    let (api, peer_ca) = (&reading.config.api, reading.config.cluster.peer_ca.as_deref());
    let problem = match (&api.tls_cert, &api.tls_key) {
        (None, None) => None,
        (Some(_), None) => Some(("api.tls_cert", "needs api.tls_key; set both or neither".into())),
        (None, Some(_)) => Some(("api.tls_key", "needs api.tls_cert; set both or neither".into())),
        (Some(cert), Some(key)) => match ciqadamq_gate::tls_config(cert, key, None) {
            Err(error) => Some(("api.tls_cert", error.to_string())),
            Ok(_) => {
                peer_ca.and_then(|ca| Some(("cluster.peer_ca", ciqadamq_gate::ClientTls::new(ca).err()?.to_string())))
            }
        },
    };
    if let Some((key, text)) = problem {
        reading.complain(key, text);
    }
}

fn check_management_tls(reading: &mut Reading) {
    const CERT: &str = "rabbitmq.management_tls_cert";
    const KEY: &str = "rabbitmq.management_tls_key";
    let rabbitmq = &reading.config.rabbitmq;
    match (&rabbitmq.management_tls_cert, &rabbitmq.management_tls_key) {
        (None, None) => {}
        (Some(_), None) => reading.complain(CERT, format!("needs {KEY}; set both or neither")),
        (None, Some(_)) => reading.complain(KEY, format!("needs {CERT}; set both or neither")),
        (Some(cert), Some(key)) => {
            if let Err(error) = ciqadamq_gate::tls_config(cert, key, None) {
                reading.complain(CERT, error.to_string());
            }
        }
    }
}
