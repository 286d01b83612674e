//! Serves the web console from the binary. Its files hold no data, so they need no token.

use salvo::http::header::{CONTENT_SECURITY_POLICY, HeaderValue, REFERRER_POLICY};
use salvo::http::{Response, StatusCode};
use salvo::{Depot, handler};

use crate::app::Call;
use crate::error::ApiError;
use crate::reply::{Answer, Reply};

/// Trusted Types without a policy make the browser refuse to parse any string as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

macro_rules! embed {
    ($($content_type:literal: $($name:literal)+;)+) => {
        &[$($(($name, $content_type, include_str!(concat!("../console/", $name))),)+)+]
    };
}

/// Name, content type and content.
const FILES: &[(&str, &str, &str)] = embed! {
    "text/html; charset=utf-8": "index.html";
    "text/css; charset=utf-8": "style.css";
    "image/svg+xml": "icon.svg";
    "text/javascript; charset=utf-8":
        "acl.js" "amqp.js" "api.js" "chart.js" "cluster.js" "delayed.js" "dom.js" "exchanges.js" "forms.js" "groups.js"
        "history.js" "internal.js" "lanes.js" "live.js" "main.js" "overview.js" "problems.js" "publish.js" "queue.js"
        "retained.js" "sessions.js" "store.js" "stuck.js" "trace.js" "userids.js" "users.js" "work.js";
};

#[handler]
pub(crate) async fn redirect() -> Reply {
    Reply::no_content().with_status(StatusCode::FOUND).with_location("/console".into())
}

#[handler]
pub(crate) async fn show_file(depot: &mut Depot, res: &mut Response) -> Answer {
    let wanted = Some(&*Call::of(depot)?.parameter).filter(|name| !name.is_empty()).unwrap_or("index.html");
    let found = FILES.iter().find(|(name, ..)| *name == wanted);
    let &(_, content_type, content) = found.ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, "no such file"))?;
    res.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    res.headers_mut().insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    Ok(Reply::bytes(content_type, content))
}
