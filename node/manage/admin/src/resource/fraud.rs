//! Suspensions of tenants and users, and the state of fraud control. Apply evaluates the fraud rules
//! (`raft/limit`); this resource only shows their counters.

use holdline_api::kind::BadRequest;
use holdline_api::{
    FraudApi, FraudCounterView, FraudStatusView, LOG_INDEX, Problem, Reply, SuspendBody,
    SuspensionView,
};
use holdline_control::Control;
use holdline_limit::{FraudStatus, LimitTable};
use holdline_model::limit::{Customer, CustomerCommand, SuspendedBy, Suspension};
use holdline_model::limits::MAX_SUSPENSION_REASON_BYTES;
use holdline_model::{Aor, Command, Name};
use holdline_runtime::Replica;

use super::tenant::{self, KnownTenants};
use super::user::Users;
use crate::Caller;
use crate::dispatch::Context;

/// The maximum length of each list in the fraud status. Apply is blocked while they are read.
const MAX_LISTED: usize = 1_000;

pub(super) struct FraudControl {
    replica: Replica,
    tenants: KnownTenants,
    users: Users,
}

impl FraudApi<Context> for FraudControl {
    async fn suspend_tenant(
        &self,
        Context { caller, .. }: &Context,
        name: String,
        body: SuspendBody,
    ) -> Result<Reply<SuspensionView>, Problem> {
        check_reason(&body.reason)?;
        let customer = self.tenant(name.into()).await?;
        self.suspend(caller, customer, body).await
    }

    async fn resume_tenant(&self, context: &Context, name: String) -> Result<Reply<()>, Problem> {
        // A suspension, and its alarm, outlast the tenant.
        let customer = Customer::of_tenant(&name.into());
        let key = customer.clone();
        let find = move |table: &LimitTable| table.suspension(&key).is_some();
        if !self.replica.read(move |state| state.limits(find)).await? {
            self.tenant(customer.tenant.clone()).await?;
        }
        self.resume(&context.caller, customer).await
    }

    async fn suspend_user(
        &self,
        Context { caller, .. }: &Context,
        aor: Aor,
        body: SuspendBody,
    ) -> Result<Reply<SuspensionView>, Problem> {
        check_reason(&body.reason)?;
        let customer = self.user(caller, aor).await?;
        self.suspend(caller, customer, body).await
    }

    async fn resume_user(&self, context: &Context, aor: Aor) -> Result<Reply<()>, Problem> {
        // Since its suspension, the user may have been removed or moved to another tenant.
        let user = Some(aor.clone());
        let find = move |table: &LimitTable| {
            let mut suspended = table.suspensions().map(|(customer, _)| customer);
            suspended.find(|customer| customer.user == user).cloned()
        };
        let customer = match self.replica.read(move |state| state.limits(find)).await? {
            Some(suspended) => suspended,
            None => self.user(&context.caller, aor).await?,
        };
        self.resume(&context.caller, customer).await
    }

    async fn get_fraud_status(&self, _: &Context) -> Result<FraudStatusView, Problem> {
        let clock = self.replica.clock.read();
        let status = move |table: &LimitTable| FraudStatusView {
            suspensions: (table.suspensions().take(MAX_LISTED))
                .map(|(customer, stored)| SuspensionView::new(customer, stored, clock.offset))
                .collect(),
            counters: table.fraud_status(clock.now).take(MAX_LISTED).map(counter).collect(),
            throttled_logins: table.throttled_logins(MAX_LISTED),
        };
        Ok(self.replica.read(move |state| state.limits(status)).await?)
    }
}

impl FraudControl {
    pub(super) fn new(control: &Control) -> Self {
        Self {
            replica: control.replica.clone(),
            tenants: KnownTenants::new(control),
            users: Users::new(control),
        }
    }

    async fn tenant(&self, name: Name) -> Result<Customer, Problem> {
        let exists = self.tenants.exists(&name).await?;
        exists.then(|| Customer::of_tenant(&name)).ok_or_else(|| tenant::not_found(&name))
    }

    async fn user(&self, caller: &Caller, aor: Aor) -> Result<Customer, Problem> {
        let user = self.users.find(caller, aor).await?;
        Ok(Customer { tenant: user.tenant, user: Some(user.aor) })
    }

    async fn suspend(
        &self,
        caller: &Caller,
        customer: Customer,
        SuspendBody { hang_up, reason }: SuspendBody,
    ) -> Result<Reply<SuspensionView>, Problem> {
        let clock = self.replica.clock.read();
        let by = SuspendedBy::Token(caller.name.clone());
        let new = Suspension { since: clock.now, by, reason, hangs_up: hang_up };
        let command = CustomerCommand::Suspend(customer.clone(), new.clone());
        let index = self.replica.committed(&Command::Customer(Box::new(command))).await?;
        let stored = move |table: &LimitTable| {
            let suspension = table.suspension(&customer).unwrap_or(&new);
            SuspensionView::new(&customer, suspension, clock.offset)
        };
        let view = self.replica.read(move |state| state.limits(stored)).await?;
        caller.changed("suspension", &(), &view);
        tracing::info!(event = "customer.suspended", tenant = %view.tenant, index, hang_up, "tenant or user suspended by an administrator");
        Ok(Reply::new(view).header(LOG_INDEX, index))
    }

    /// Ends a suspension, and resets the fraud counters.
    async fn resume(&self, caller: &Caller, customer: Customer) -> Result<Reply<()>, Problem> {
        let at = self.replica.clock.now();
        let command = CustomerCommand::Resume { customer: customer.clone(), at };
        let index = self.replica.committed(&Command::Customer(Box::new(command))).await?;
        caller.audit([format!("resumed {customer}")]);
        tracing::info!(event = "customer.resumed", tenant = %customer.tenant, index, "tenant or user resumed by an administrator");
        Ok(Reply::new(()).header(LOG_INDEX, index))
    }
}

fn check_reason(reason: &str) -> Result<(), Problem> {
    if reason.len() > MAX_SUSPENSION_REASON_BYTES || reason.contains(char::is_control) {
        let next_step = format!("use one line of at most {MAX_SUSPENSION_REASON_BYTES} bytes");
        return Err(BadRequest::problem("the reason is too long or has several lines", next_step));
    }
    Ok(())
}

fn counter(FraudStatus { key, usage, exceeded }: FraudStatus) -> FraudCounterView {
    FraudCounterView {
        rule: key.rule,
        tenant: key.customer.tenant,
        user: key.customer.user,
        attempts: usage.attempts,
        calls: usage.calls,
        spend: usage.spend,
        exceeded,
    }
}
