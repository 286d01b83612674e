//! The backend, the client and the recipes of the manual, as they are printed. `clients/manual/recipes.js` has the checks.

use ciqadamq_tests::{Broker, BrokerOptions, free_addresses, programs, random_token};

use super::{example, printed};

#[test]
fn documented_recipes_work_as_printed() {
    let [backend] = free_addresses();
    let url = format!("http://{backend}/events");
    let secret = format!("whsec_{}", random_token());
    let options = BrokerOptions::chat()
        .set("mqtt.max_mqueue_len", 10)
        .set("http_groups.backend.url", url.as_str())
        .set("http_groups.backend.secret", secret.as_str())
        .set("http_groups.backend.batches", true)
        .set("http_groups.backend.filters", ["chatsync/+", "$events/offline/+"]);
    let broker = Broker::start(options);

    let mut node = programs::client_js();
    node.arg(programs::script("manual/recipes.js"))
        .arg(example("clients.md", "js", &broker))
        .arg(printed("recipes.md", "js"))
        .arg(printed("chat-backend.md", "python") + &printed("recipes.md", "python"))
        .arg(programs::chat_python().get_program())
        .current_dir(broker.dir())
        .env("CIQADAMQ_API_URLS", format!("http://{}", broker.rest.addr))
        .env("CIQADAMQ_API_TOKEN", &broker.rest.token)
        .env("CIQADAMQ_WS_URLS", format!("ws://{}", broker.ws))
        .env("CIQADAMQ_BACKEND_URL", url)
        .env("CIQADAMQ_WEBHOOK_SECRET", secret)
        .env("no_proxy", "127.0.0.1");
    assert_eq!(programs::output(&mut node), "passed\n");
}
