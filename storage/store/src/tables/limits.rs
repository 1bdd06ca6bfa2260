//! Table `limits`. The key is the group, a kind and a name. The value is a
//! [`holdline_limit::TableChange`], which repeats the name.
//!
//! | kind | name | record |
//! |---|---|---|
//! | `0x00` | | the active configuration |
//! | `0x01` | | the limiter's clock and the token level of each class |
//! | `0x02` | length (u8) and name of the limit, key value | a per-key bucket, created on demand |
//! | `0x03` | node (u64), class | a lease |
//! | `0x04` | transaction (u128) | a rejection |
//! | `0x05` | | the names of the trunks |
//! | `0x06` | tenant, 0, user | a suspension |
//! | `0x07` | tenant | an account |
//! | `0x08` | rule, 0, tenant, 0, user | a fraud counter |
//! | `0x09` | address and port, as text | when a pair of media ports was last freed |
//! | `0x20` | | the tenants and profiles of the document |
//!
//! The whole table is also held decoded in memory, because every admission reads it. The counts for
//! concurrent call limits, and the media ports in use, are rebuilt from the call records when the
//! table is loaded. The limits of rows and the index of API tokens are rebuilt from their own records.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use holdline_limit::{FraudKey, LimitRecord, LimitTable, TableChange};
use holdline_model::access::ApiToken;
use holdline_model::limit::Customer;
use holdline_model::tenant::{TenantIndex, TenantRecord};
use holdline_model::{Aor, GroupId, Keyed, LocationRecord, StandaloneRecord};

use crate::engine::{EngineBatch, KeyRange, Read, Table};
use crate::key::{TableKey, group_range};
use crate::tables::batch::encode;
use crate::tables::cache::{scan, scan_by};
use crate::tables::call_table::{CallTable, StoredCall};
use crate::tables::{StateError, calls, locations, meta};

pub(super) fn key(group: GroupId, record: &LimitRecord) -> Vec<u8> {
    let key = TableKey::new(group);
    match record {
        LimitRecord::Settings => key.u8(0).to_vec(),
        LimitRecord::Levels => key.u8(1).to_vec(),
        LimitRecord::Bucket(bucket) => {
            // Names have at most `MAX_LIMIT_TEXT` bytes.
            let length = u8::try_from(bucket.limit.len()).unwrap_or(u8::MAX);
            let key = key.u8(2).u8(length);
            [&*key, bucket.limit.as_bytes(), bucket.value.as_bytes()].concat()
        }
        LimitRecord::Lease(lease) => {
            let key = key.u8(3).u64(lease.node.0);
            [&*key, lease.class.as_bytes()].concat()
        }
        LimitRecord::Account(tenant) => [&*key.u8(7), tenant.as_bytes()].concat(),
        LimitRecord::Tenants => key.u8(0x20).to_vec(),
        LimitRecord::Port(socket) => [&*key.u8(9), socket.to_string().as_bytes()].concat(),
        LimitRecord::Trunks => key.u8(5).to_vec(),
        LimitRecord::Suspension(customer) => [key.u8(6).to_vec(), customer_key(customer)].concat(),
        LimitRecord::Fraud(FraudKey { rule, customer }) => {
            [key.u8(8).to_vec(), rule.as_bytes().to_vec(), vec![0], customer_key(customer)].concat()
        }
        LimitRecord::Rejection(transaction) => {
            let key = key.u8(4);
            [&*key, transaction.0.to_be_bytes().as_slice()].concat()
        }
    }
}

fn customer_key(Customer { tenant, user }: &Customer) -> Vec<u8> {
    format!("{tenant}\0{}", user.as_ref().map_or("", Aor::as_str)).into_bytes()
}

/// Loads the limits, the rows and the tokens, and counts the active calls, the subscriptions and the bindings.
/// Returns the calls too, so that they are read and decoded only once.
pub(super) fn load(
    engine: &dyn Read,
    group: GroupId,
) -> Result<(LimitTable, CallTable), StateError> {
    let (from, to) = group_range(group);
    let mut stored = Vec::new();
    scan(engine, Table::Limits, &from, &to, |change: TableChange| {
        stored.push(change);
        ControlFlow::Continue(())
    })?;
    let mut table = LimitTable::restore(stored)
        .map_err(|fault| StateError::Limits { cause: Box::new(fault) })?;
    // Whether a call must end depends on the rows.
    for_each(engine, group, |record: TenantRecord| table.restore_row(record))?;
    for_each(engine, group, |index: TenantIndex| table.restore_revision(index.revision))?;
    for_each(engine, group, |token: ApiToken| table.tokens_mut().add(&token))?;
    let range = KeyRange { from: &from, to: &to };
    let mut call_table = CallTable::default();
    let decode = |key: &[u8], value: &[u8]| {
        calls::decode(key, value).map(|call| (call, Bytes::copy_from_slice(value)))
    };
    scan_by(engine, Table::Calls, range, decode, |(call, bytes)| {
        table.restore_call(&call);
        call_table.set(call.call, Some(StoredCall::new(&call, bytes)));
        ControlFlow::Continue(())
    })?;
    for_each(engine, group, |record: StandaloneRecord| table.users_mut().add(&record))?;
    scan_by(engine, Table::Locations, range, locations::decode, |location: LocationRecord| {
        table.users_mut().follow_bindings(None, &location);
        ControlFlow::Continue(())
    })?;
    Ok((table, call_table))
}

/// Visits all stored records of one type.
fn for_each<R: Keyed>(
    engine: &dyn Read,
    group: GroupId,
    mut visit: impl FnMut(R),
) -> Result<(), StateError> {
    let keyspace = |offset| meta::keyspace(group, R::KEYSPACE as u8 + offset);
    scan(engine, Table::Meta, &keyspace(0), &keyspace(1), |record: R| {
        visit(record);
        ControlFlow::Continue(())
    })
}

/// Adds the changed limit records to a batch.
pub(super) fn write(
    batch: &mut EngineBatch,
    group: GroupId,
    changes: &BTreeMap<LimitRecord, Option<TableChange>>,
) -> Result<(), StateError> {
    for (record, change) in changes {
        let key = key(group, record);
        match change {
            Some(change) => batch.put(Table::Limits, key, encode(Table::Limits, change)?),
            None => batch.delete(Table::Limits, key),
        }
    }
    Ok(())
}
