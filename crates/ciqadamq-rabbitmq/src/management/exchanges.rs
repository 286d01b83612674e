//! `/api/exchanges`, under the caller's permissions.

use ciqadamq_core::{ExchangeName, ExchangeRequest, ExchangeSettings, Subject};
use serde_json::Value;

use super::Call;
use super::publish::UNFILLED_CLIENT_ID;
use super::reply::{Reply, Response};
use crate::exchanges::{exchange_row, read_exchange};

impl Call {
    pub(super) fn find_exchange(&self, name: &ExchangeName) -> Result<ExchangeSettings, Reply> {
        self.app.exchange(name).ok_or_else(Reply::not_found)
    }

    pub(super) async fn list_exchanges(&self) -> Response {
        let visible = self.app.exchanges().into_iter().filter(|_| self.sees_queues());
        let named = visible.map(|exchange| (exchange.name.as_str().to_owned(), exchange)).collect();
        self.list(named, |call, _, exchange| Some(call.describe_exchange(&exchange.name, &exchange.settings))).await
    }

    pub(super) fn get_exchange(&self, name: &ExchangeName) -> Response {
        self.show(self.describe_exchange(name, &self.find_exchange(name)?))
    }

    pub(super) async fn put_exchange(&self, name: &ExchangeName) -> Response {
        let settings = self.read(|body| read_exchange(name.as_str(), body))?.settings()?;
        let is_new = self.app.exchange(name).is_none();
        self.change_exchange(name, ExchangeRequest::Declare(settings)).await?;
        Reply::stored(is_new)
    }

    pub(super) async fn delete_exchange(&self, name: &ExchangeName) -> Response {
        self.change_exchange(name, ExchangeRequest::Delete { if_unused: self.is_set("if-unused") }).await?;
        Reply::done()
    }

    pub(super) async fn change_exchange(&self, name: &ExchangeName, request: ExchangeRequest) -> Result<(), Reply> {
        let subject = Subject::of(&self.user, UNFILLED_CLIENT_ID);
        self.require(name.resource(), |own| Some(own.exchange_request(&subject, name, &request)))?;
        Ok(self.app.change_exchange_for(Some(self.user.username.to_string()), self.order(), name, request).await?)
    }

    fn describe_exchange(&self, name: &ExchangeName, settings: &ExchangeSettings) -> Value {
        let mut row = exchange_row(name, settings);
        row["vhost"] = self.profile.vhost.as_str().into();
        if let Some(policy) = self.app.policy_of_exchange(name) {
            row["policy"] = Value::from(&*policy);
        }
        row
    }
}
