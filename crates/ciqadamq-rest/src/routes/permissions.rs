//! What a user may do, as the API shows it.

use ciqadamq_api::Permitted;
use ciqadamq_core::{Profile, Subject, User};

use crate::app::App;

/// The topics that the built-in ACL allows a user.
pub(crate) fn permitted(app: &App, user: &User, subject: &Subject<'_>) -> Permitted {
    let both = |filters: Vec<String>| Permitted { syntax: "mqtt".into(), publish: filters.clone(), subscribe: filters };
    if user.disabled {
        return both(Vec::new());
    }
    if user.superuser || !app.config.acl_enabled {
        return both(vec!["#".into()]);
    }
    match user.password.profile() {
        Some(profile) => of_profile(&profile),
        None => Permitted {
            syntax: "mqtt".into(),
            publish: app.deps.rules.publish_topics(subject),
            subscribe: app.deps.rules.automatic_filters(subject),
        },
    }
}

fn of_profile(profile: &Profile) -> Permitted {
    let (write, read) = match profile.mqtt_topics() {
        _ if profile.resources.is_none() => ("", ""),
        Some(topics) => (&*topics.write, &*topics.read),
        None if profile.unrestricted => (".*", ".*"),
        None => ("", ""),
    };
    // An empty regex allows nothing.
    let listed = |regex: &str| if regex.is_empty() { Vec::new() } else { vec![regex.to_owned()] };
    Permitted { syntax: "regex".into(), publish: listed(write), subscribe: listed(read) }
}
