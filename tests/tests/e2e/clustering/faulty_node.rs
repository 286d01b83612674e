//! One faulty node does no harm: no message reaches another user, nothing acknowledged is lost, and the others serve.
//!
//! The tests assert what happens, not how soon. `measurement` prints the durations.

mod clock;
mod damaged_files;
mod forgotten_entry;
mod leadership;
mod long_stop;
mod lost_users;
mod measurement;
mod mixed_versions;
mod read_errors;
mod rewound_majority;
mod site;
mod stale_node;
mod store;
mod unresolved_name;
mod upgrade;
mod user_changes;
