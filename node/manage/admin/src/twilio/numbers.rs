//! `IncomingPhoneNumbers`: an account's entries of the number table, one number at a time.
//!
//! A number has no URLs of its own. Setting them routes it to a *generated* application in the
//! tenant's row, which is named after its keys, so that numbers with the same URLs share one. Both
//! changes go through the handlers of `/v1`, and so meet the same guards.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, RawQuery};
use holdline_api::{
    ConfigQuery, NumberApi as _, NumberBody, NumberChangeQuery, Problem, ResourceApi as _,
    ResourceEdit,
};
use holdline_config::{ConfigSection, TenantRow, URL_KEYS};
use holdline_model::access::AccessRole;
use holdline_model::number::{NumberEntry, NumberTable, NumberTarget, PhoneNumber};
use holdline_model::program::{Endpoint, HttpMethod};
use holdline_routing::ApplicationRoute;
use holdline_storage::StateReader;
use holdline_twiml::twilio::API_VERSION;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::Account;
use super::error::{Code, TwilioError};
use super::form::Form;
use super::list::Paging;
use crate::dispatch::Context;
use crate::resource::config_resource::keys_in;

/// The start of the name of a generated application.
const GENERATED: &str = "twilio-";

/// Each setting as a parameter, as a field of the resource, and as a key of the application.
const SETTINGS: [[&str; 3]; 6] = [
    ["VoiceUrl", "voice_url", "url"],
    ["VoiceMethod", "voice_method", "method"],
    ["VoiceFallbackUrl", "voice_fallback_url", "fallback_url"],
    ["VoiceFallbackMethod", "voice_fallback_method", "fallback_method"],
    ["StatusCallback", "status_callback", "status_callback"],
    ["StatusCallbackMethod", "status_callback_method", "status_callback_method"],
];

/// Twilio's fields that Holdline has no value for.
const NULL_FIELDS: &str = "address_sid bundle_sid date_created date_updated emergency_address_sid \
    identity_sid sms_application_sid sms_fallback_method sms_fallback_url sms_method sms_url trunk_sid";

/// One number, and the application that gets its calls.
struct OwnedNumber {
    number: PhoneNumber,
    application: Option<String>,
}

pub(super) async fn list(
    account: Account,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, TwilioError> {
    let mut form = Form::new(query.as_deref(), &[])?;
    let paging = Paging::new(&mut form)?;
    // A plus sign that the client has not encoded arrives as a space.
    let number = |text: &str| from_digits(text.trim_start_matches([' ', '+']));
    let only = form.parsed("PhoneNumber", Code::Parameter, "a complete number", number)?;
    form.finish()?;
    let invalid = || TwilioError::invalid(Code::Parameter, "invalid PageToken");
    let from = paging.token.as_deref().map(|token| from_digits(token).ok_or_else(invalid));
    let from = only.or(from.transpose()?).unwrap_or_default();
    let count = if only.is_some() { 1 } else { paging.size + 1 };
    let mut found = account.numbers(from, count).await?;
    found.retain(|owned| only.is_none_or(|only| only == owned.number));
    let next = found.get(paging.size).map(|owned| digits(owned.number));
    found.truncate(paging.size);
    let items = account.resources(found).await?;
    let uri = account.uri("/IncomingPhoneNumbers");
    Ok(Json(paging.page(&uri, "incoming_phone_numbers", items, next.as_deref())))
}

pub(super) async fn show(
    account: Account,
    Path((_, sid)): Path<(String, String)>,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, TwilioError> {
    Form::new(query.as_deref(), &[])?.finish()?;
    account.respond(account.number(&sid).await?).await
}

pub(super) async fn update(
    account: Account,
    Path((_, sid)): Path<(String, String)>,
    RawQuery(query): RawQuery,
    body: Bytes,
) -> Result<Json<Value>, TwilioError> {
    let old = account.number(&sid).await?;
    let mut form = Form::new(query.as_deref(), &body)?;
    let named = form.text("VoiceApplicationSid")?;
    let mut changes = Vec::new();
    for [parameter, _, key] in SETTINGS {
        // An empty value removes the setting.
        if form.0.iter().any(|(name, _)| name == parameter) {
            changes.push((key, form.text(parameter)?));
        }
    }
    form.finish()?;
    let application = match named {
        Some(_) if changes.iter().any(|(_, value)| value.is_some()) => {
            let message =
                "VoiceApplicationSid cannot be combined with URLs: the application has its own";
            return Err(TwilioError::invalid(Code::Parameter, message));
        }
        Some(name) => name,
        None if changes.is_empty() => return account.respond(old).await,
        None => account.generate(old.generated(), changes).await?,
    };
    let body = NumberBody {
        targets: Vec::new(),
        target: Some(format!("application:{application}")),
        tenant: None,
    };
    let query = NumberChangeQuery { dry_run: false, yes: true };
    let numbers = &account.handles.numbers;
    numbers.put_number(&account.context, old.number.to_string(), query, body).await?;
    if let Some(previous) = old.generated() {
        // The number has its new target, so a leftover application does not fail the request.
        let _removed = account.remove_if_unused(previous).await;
    }
    account.respond(OwnedNumber { application: Some(application), ..old }).await
}

impl OwnedNumber {
    fn generated(&self) -> Option<&str> {
        self.application.as_deref().filter(|name| name.starts_with(GENERATED))
    }

    /// Returns the numbers of an entry, starting at `from`.
    fn all(entry: &NumberEntry<'_>, from: PhoneNumber) -> impl Iterator<Item = Self> + use<> {
        let application = application_of(entry).map(str::to_owned);
        let value = |number| digits(number).parse::<u64>().unwrap_or_default();
        let values = value(from.max(entry.range.first))..=value(entry.range.last);
        let numbers = values.filter_map(|value| from_digits(&value.to_string()));
        numbers.map(move |number| Self { number, application: application.clone() })
    }
}

impl Account {
    /// Returns the first `count` numbers of the tenant, starting at `from`.
    async fn numbers(&self, from: PhoneNumber, count: usize) -> Result<Vec<OwnedNumber>, Problem> {
        let tenant = self.tenant.clone();
        let read = move |state: &StateReader| {
            let table = state.numbers();
            let entries = table.of_tenant(&tenant).filter(|entry| from <= entry.range.last);
            entries.flat_map(|entry| OwnedNumber::all(&entry, from)).take(count).collect::<Vec<_>>()
        };
        Ok(self.handles.replica.run(read).await?)
    }

    async fn number(&self, sid: &str) -> Result<OwnedNumber, TwilioError> {
        let padded = sid.strip_prefix("PN").and_then(|rest| rest.strip_suffix(".json"));
        let number = padded.and_then(|padded| from_digits(padded.trim_start_matches('0')));
        let number = number.ok_or_else(TwilioError::not_found)?;
        let found = self.numbers(number, 1).await?.pop();
        found.filter(|owned| owned.number == number).ok_or_else(TwilioError::not_found)
    }

    async fn row(&self) -> Option<Arc<TenantRow>> {
        self.handles.tenants.active().await.tenants.row(&self.tenant).cloned()
    }

    /// Creates the application that differs from `previous` by `changes`, and returns its name.
    async fn generate(
        &self,
        previous: Option<&str>,
        changes: Vec<(&'static str, Option<String>)>,
    ) -> Result<String, TwilioError> {
        let row = self.row().await;
        let route = |name: &str| row.as_ref()?.resources.applications.get(name);
        let old = endpoints(previous.and_then(route));
        let names = SETTINGS.into_iter().map(|[_, _, key]| key);
        let mut settings: BTreeMap<_, _> = names.zip(old.into_iter().flat_map(values)).collect();
        settings.extend(changes);
        let mut keys = serde_json::Map::from_iter([("dialect".to_owned(), json!("twilio"))]);
        for (key, value) in settings {
            let value = match key.ends_with("method") {
                true => Some(value.map_or_else(|| "POST".to_owned(), |text| text.to_uppercase())),
                false => value,
            };
            keys.extend(value.map(|value| (key.to_owned(), Value::String(value))));
        }
        if !keys.contains_key("url") {
            return Err(TwilioError::invalid(Code::Url, "VoiceUrl is required"));
        }
        let hash = Sha256::digest(json!(keys).to_string());
        let name = format!("{GENERATED}{}", hex::encode(&hash[..8]));
        if route(&name).is_none() {
            self.edit_application(&name, ConfigQuery::default(), ResourceEdit::Put(keys)).await?;
        }
        Ok(name)
    }

    async fn remove_if_unused(&self, application: &str) -> Result<(), Problem> {
        let tenant = self.tenant.clone();
        let name = application.to_owned();
        let is_used = move |table: &NumberTable| {
            table.of_tenant(&tenant).any(|entry| application_of(&entry) == Some(name.as_str()))
        };
        if self.handles.replica.run(move |state| is_used(&state.numbers())).await? {
            return Ok(());
        }
        let version = self.row().await.map(|row| row.version);
        let query = ConfigQuery { version, yes: true, ..ConfigQuery::default() };
        self.edit_application(application, query, ResourceEdit::Remove).await
    }

    /// Only an admin of the tenant can read the auth token, so this change is made with that role.
    async fn edit_application(
        &self,
        name: &str,
        query: ConfigQuery,
        edit: ResourceEdit,
    ) -> Result<(), Problem> {
        let Context { caller, view, head } = &self.context;
        let mut caller = caller.clone();
        caller.role = AccessRole::Admin;
        let context = Context { caller, view: view.clone(), head: head.clone() };
        let changed =
            self.handles.applications.change(&context, name.to_owned(), query, edit).await;
        changed.map(drop).map_err(|problem| view.problem(problem))
    }

    async fn respond(&self, number: OwnedNumber) -> Result<Json<Value>, TwilioError> {
        Ok(Json(self.resources(vec![number]).await?.pop().unwrap_or_default()))
    }

    /// Returns Twilio's representation of each number.
    async fn resources(&self, numbers: Vec<OwnedNumber>) -> Result<Vec<Value>, Problem> {
        let row = self.row().await;
        let account_sid = self.sid.clone();
        let sees_urls = self.context.caller.may_read_auth_token();
        let represent = move |_: &StateReader| {
            // The keys are read as `/v1` shows them, but Twilio's SDKs expect the URLs that they have set.
            let read = |name| {
                let row = row.as_ref()?;
                let mut keys = keys_in(row, ConfigSection::Application, name).ok()?;
                let route = row.resources.applications.get(name).filter(|_| sees_urls);
                for (key, endpoint) in URL_KEYS.into_iter().zip(endpoints(route)) {
                    keys.extend(
                        endpoint.map(|endpoint| (key.to_owned(), endpoint.url.clone().into())),
                    );
                }
                Some(keys)
            };
            let mut known = BTreeMap::new();
            let all = numbers.iter().map(|owned| {
                let name = owned.generated();
                let keys = known.entry(name).or_insert_with(|| name.and_then(read));
                resource(&account_sid, owned, keys.as_ref())
            });
            all.collect::<Vec<_>>()
        };
        Ok(self.handles.replica.run(represent).await?)
    }
}

fn resource(account_sid: &str, owned: &OwnedNumber, keys: Option<&toml::Table>) -> Value {
    let sid = format!("PN{:0>32}", digits(owned.number));
    let mut resource = json!({
        "account_sid": account_sid,
        "api_version": API_VERSION,
        "uri": format!("/{API_VERSION}/Accounts/{account_sid}/IncomingPhoneNumbers/{sid}.json"),
        "sid": sid,
        "phone_number": owned.number.to_string(),
        "friendly_name": owned.number.to_string(),
        "status": "in-use",
        "capabilities": {"voice": true, "sms": false, "mms": false, "fax": false},
        "voice_application_sid": owned.application.as_ref().filter(|_| keys.is_none()),
    });
    for [_, field, key] in SETTINGS {
        resource[field] = json!(keys.and_then(|keys| keys.get(key)));
    }
    for field in NULL_FIELDS.split_whitespace() {
        resource[field] = Value::Null;
    }
    resource
}

fn application_of<'a>(entry: &'a NumberEntry<'_>) -> Option<&'a str> {
    if let [NumberTarget::Application(name)] = entry.targets.as_slice() { Some(name) } else { None }
}

/// Returns the endpoints of an application, in the order of [`SETTINGS`] and [`URL_KEYS`].
fn endpoints(route: Option<&ApplicationRoute>) -> [Option<&Endpoint>; 3] {
    [
        route.map(|route| &route.application.endpoint),
        route.and_then(|route| route.application.fallback.as_ref()),
        route.and_then(|route| Some(&route.callback.as_ref()?.endpoint)),
    ]
}

/// Returns the URL and the method of an endpoint.
fn values(endpoint: Option<&Endpoint>) -> [Option<String>; 2] {
    let get = endpoint.filter(|endpoint| endpoint.method == HttpMethod::Get);
    [endpoint.map(|endpoint| endpoint.url.clone()), get.map(|_| "GET".to_owned())]
}

fn digits(number: PhoneNumber) -> String {
    number.to_string().replace('+', "")
}

fn from_digits(digits: &str) -> Option<PhoneNumber> {
    format!("+{digits}").parse().ok()
}
