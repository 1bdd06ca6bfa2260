//! Answers that wait until it is known where a name in them leads.
//!
//! The dialog that a 2xx makes is committed with the address of its peer. If that is a name which is not
//! known yet, the 2xx waits for the name server, here and alone: its shard goes on with everything
//! else. Names in requests are asked for as well, once their senders have been let in, but nothing waits for them:
//! their dialog is made by an answer, later.
//!
//! Invariant: what waits is bounded, in number and in time; then it goes on without the name.
//! Invariant: no stranger has name servers asked for anything.

use std::collections::VecDeque;
use std::future::pending;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use holdline_call::{Input, next_hop_name};
use holdline_sip::locate::LocateRequest;
use holdline_sip::message::Message;
use holdline_transport::dns::Locator;
use tokio::time::timeout;

/// What waits in one shard.
#[derive(Debug)]
pub(crate) struct PendingLookups {
    locator: Locator,
    waiting: VecDeque<(LocateRequest, Input)>,
    asking: FuturesUnordered<BoxFuture<'static, LocateRequest>>,
    /// What the last request names, until it is known whether its sender is let in.
    named: Option<LocateRequest>,
}

impl PendingLookups {
    pub(crate) fn new(locator: Locator) -> Self {
        Self { locator, waiting: VecDeque::new(), asking: FuturesUnordered::new(), named: None }
    }

    /// Gives the input back if it need not wait. `is_expected`: whether an answer is to a request of ours.
    pub(crate) fn pass(
        &mut self,
        input: Input,
        is_expected: impl FnOnce(&Message) -> bool,
    ) -> Option<Input> {
        let Input::Sip { flow, message, .. } = &input else { return Some(input) };
        let Some(asked) = next_hop_name(message, *flow) else { return Some(input) };
        if self.locator.is_fresh(&asked, Duration::ZERO) {
            return Some(input);
        }
        if message.is_request() {
            self.named = Some(asked);
            return Some(input);
        }
        if !is_expected(message) || !self.ask(&asked) {
            return Some(input);
        }
        if message.status().is_none_or(|status| status < 200) {
            return Some(input);
        }
        let repeats = |(_, known): &(LocateRequest, Input)| match known {
            Input::Sip { message: known, .. } => known.bytes() == message.bytes(),
            _ => false,
        };
        if !self.waiting.iter().any(repeats) {
            holdline_metrics::dns_waits_total("waited").increment(1);
            self.waiting.push_back((asked, input));
        }
        None
    }

    /// How many answers wait.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// The sender of the last request is let in.
    pub(crate) fn let_in(&mut self) {
        if let Some(asked) = self.named.take() {
            self.ask(&asked);
        }
    }

    /// The last request is dealt with.
    pub(crate) fn forget(&mut self) {
        self.named = None;
    }

    /// Has a name server asked; false if too much is asked already.
    fn ask(&mut self, asked: &LocateRequest) -> bool {
        let is_asked = self.waiting.iter().any(|(known, _)| known == asked);
        if self.waiting.len() >= MAX_WAITING || self.asking.len() >= MAX_WAITING {
            holdline_metrics::dns_waits_total("queue_full").increment(1);
            return false;
        }
        if !is_asked {
            let (locator, asked) = (self.locator.clone(), asked.clone());
            self.asking.push(Box::pin(async move {
                // What came of it is remembered there.
                let _outcome = timeout(LONGEST, locator.find(&asked, Duration::ZERO)).await;
                asked
            }));
        }
        true
    }

    /// The inputs that need not wait any longer; pends while there are none. Cancel-safe.
    pub(crate) async fn ready(&mut self) -> Vec<Input> {
        let Some(asked) = self.asking.next().await else { return pending().await };
        let (ready, waiting): (VecDeque<_>, _) =
            self.waiting.drain(..).partition(|(known, _)| *known == asked);
        self.waiting = waiting;
        ready.into_iter().map(|(_, input)| input).collect()
    }
}

/// Answers that wait in a shard, and names that are asked for because of its messages.
const MAX_WAITING: usize = 64;

/// How long a 2xx waits at most: shorter than its sender would wait for the ACK by far.
const LONGEST: Duration = Duration::from_secs(3);
