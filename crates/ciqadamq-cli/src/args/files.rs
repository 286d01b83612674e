//! The arguments of `users import` and `users export`.

use std::path::PathBuf;

use ciqadamq_backup::user_file::{SaltPosition, Scheme};
use clap::{Args, ValueEnum};

const OTHER_BROKERS: &str = "Mosquitto and EMQX";

#[derive(Debug, Args)]
pub(crate) struct UsersImportArgs {
    /// CSV, JSON or JSON Lines with username, userid, and password or password_hash; optionally superuser, admin, disabled.
    /// Or a password file of Mosquitto or EMQX. - is standard input
    pub file: PathBuf,
    /// Print the changes and make none
    #[arg(long)]
    pub dry_run: bool,
    /// Leave existing users as they are
    #[arg(long)]
    pub skip_existing: bool,
    /// Ignore this column or JSON field; may be repeated
    #[arg(long, value_name = "NAME")]
    pub ignore_column: Vec<String>,
    /// The hash scheme of a file that does not name it: plain, md5, sha, sha256, sha512, bcrypt, or pbkdf2-FUNCTION such as pbkdf2-sha256
    #[arg(long, value_name = "SCHEME", help_heading = OTHER_BROKERS)]
    pub hash: Option<Scheme>,
    /// Where EMQX joins the salt to the password: prefix, suffix or disable
    #[arg(long, value_name = "POSITION", requires = "hash", help_heading = OTHER_BROKERS)]
    pub salt_position: Option<SaltPosition>,
    /// The iterations of PBKDF2
    #[arg(long, value_name = "N", requires = "hash", help_heading = OTHER_BROKERS)]
    pub iterations: Option<u32>,
    /// Apply EMQX's is_superuser; a superuser bypasses the ACL
    #[arg(long, help_heading = OTHER_BROKERS)]
    pub superusers: bool,
}

#[derive(Debug, Args)]
pub(crate) struct UsersExportArgs {
    /// The file to write, with mode 0600 [default: standard output]
    pub file: Option<PathBuf>,
    /// The format [default: by the file's extension, else json with --json, else csv]
    #[arg(long)]
    pub format: Option<UserFormat>,
    /// Include password hashes and RabbitMQ permissions, as another broker needs them; takes the replication token or the scope `backup`
    #[arg(long)]
    pub with_hashes: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum UserFormat {
    Csv,
    Json,
    Jsonl,
}
