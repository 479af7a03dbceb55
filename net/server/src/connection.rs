//! State shared between the two halves of a connection, and between all connections of a shard.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use runtime::{LogRateLimiter, Pacer, Payer, Stint, Stopwatch, Traffic, Waits, Watch};
use types::{Monotonic, Principal};
use wire::api::{Api, ApiKey};

use crate::clients::Clients;
use crate::error::LoginError;
use crate::liveness::Liveness;
use crate::memory::{Budget, Charge};
use crate::metrics::Metrics;
use crate::options::ServerOptions;
use crate::report::Reports;
use crate::reservation::ResponseBudget;
use crate::service::{Pass, Reply, Service};
use crate::session::Session;
use crate::socket_buffer::{SocketAllowance, SocketBuffer};
use crate::timing::{Timing, is_slow, log_slow};
use crate::unauthenticated::{Ticket, Unauthenticated};
use crate::window::Window;

/// State shared by all connections of a shard.
pub(crate) struct Shared<S> {
    pub(crate) service: Rc<S>,
    pub(crate) options: ServerOptions,
    pub(crate) budget: Rc<Budget>,
    pub(crate) socket_allowance: SocketAllowance,
    /// Notified repeatedly while a slow sender holds memory for arriving large frames.
    pub(crate) slow_large_frame: Watch<()>,
    pub(crate) metrics: RefCell<Metrics>,
    pub(crate) reports: Reports,
    pub(crate) clients: Rc<Clients>,
    /// Replaces that of the options, because it can change.
    pub(crate) idle_timeout: Rc<Cell<Duration>>,
    pub(crate) slow_requests: LogRateLimiter,
    pub(crate) unauthenticated: Unauthenticated,
    pub(crate) pacer: Pacer,
}

impl<S: Service> Shared<S> {
    /// Tells the service that a connection has ended, if it has asked for that and does not know yet.
    pub(crate) fn report_end(&self, session: &Session) {
        if session.take_reports_end() {
            self.service.connection_ended(session);
        }
    }
}

/// State shared by the reading and writing halves of one connection.
pub(crate) struct Connection<S> {
    pub(crate) shared: Rc<Shared<S>>,
    pub(crate) session: Rc<Session>,
    pub(crate) budget: ResponseBudget,
    pub(crate) window: Window<Pending>,
    pub(crate) liveness: Liveness,
    pub(crate) gate: Gate,
    pub(crate) traffic: Traffic,
    pub(crate) socket_buffer: SocketBuffer,
    /// The time until which its Produce requests use the account for stalled frames.
    pub(crate) stalled_until: Cell<Monotonic>,
    /// Set if the connection is new and its listener is secured.
    pub(crate) ticket: Option<Ticket>,
    /// The time at which the request that is being read began to arrive.
    pub(crate) request_began: Cell<Monotonic>,
    /// The waits of that request.
    pub(crate) stopwatch: Stopwatch,
}

impl<S: Service> Connection<S> {
    /// Ends the session if it has lost its right to be served, and then fails with the reason.
    ///
    /// The connection is drained and not aborted, because a user who changes their own password needs
    /// the response. A waiting fetch returns no records, as after any other end of a session.
    pub(crate) fn review(&self) -> Result<(), LoginError> {
        let session = &self.session;
        let reason = (session.revocation())
            .or_else(|| session.has_lost_trust().then_some(LoginError::Untrusted))
            .or_else(|| self.shared.service.objection(session));
        let Some(reason) = reason else {
            return Ok(());
        };
        session.revoke(reason);
        self.liveness.drain();
        Err(reason)
    }
}

impl<S> Connection<S> {
    /// Returns the timing of the request that is being read, as it is queued.
    pub(crate) fn timing(&self) -> Timing {
        let waits = self.stopwatch.waits();
        Timing::queued(&self.session, self.request_began.get(), waits)
    }

    /// Returns the timing of a step of a login, which leaves out the delay after a failure.
    pub(crate) fn login_timing(&self) -> Timing {
        Timing::queued(&self.session, runtime::coarse_now(), Waits::default())
    }

    /// Counts the phases of a request, and logs them if it was slow.
    pub(crate) fn record_phases(&self, key: ApiKey, timing: Timing, ended: Monotonic) {
        let shared = &self.shared;
        let waits = timing.finish(&self.session, ended);
        shared.metrics.borrow_mut().record_phases(key, &waits);
        if is_slow(&waits, shared.options.slow_request_min) && shared.slow_requests.is_due() {
            log_slow(&self.session, key, &waits);
        }
    }
}

/// A request that has been read and is waiting for its response to be written.
pub(crate) struct Pending {
    pub(crate) api: &'static Api,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
    /// The size of the request header, in bytes.
    pub(crate) header_size: usize,
    pub(crate) received: Monotonic,
    pub(crate) timing: Timing,
    pub(crate) reply: Reply,
    /// The memory that the request still holds. It is released when the reply resolves.
    pub(crate) charge: Charge,
    /// The memory of a large response that is ready but still queued. Charging it stops a client
    /// that does not read from piling up responses. It is released when the response is written.
    pub(crate) queued_charge: Option<Charge>,
}

/// A connection's state for quotas.
pub(crate) struct Gate {
    pub(crate) admitted: Cell<Option<Box<dyn Any>>>,
    payer: RefCell<Payer>,
    is_timed: Cell<bool>,
    /// Whether the payer only keeps the time of the handshake and login for the first request's.
    is_provisional: Cell<bool>,
}

impl Gate {
    pub(crate) fn new(has_quotas: bool) -> Self {
        let payer = has_quotas.then(|| Payer::timed(Principal::ANONYMOUS));
        Self {
            admitted: Cell::new(None),
            payer: RefCell::new(payer.unwrap_or_default()),
            is_timed: Cell::new(has_quotas),
            is_provisional: Cell::new(has_quotas),
        }
    }

    /// Runs one half of the connection, and counts the time that no request has counted.
    pub(crate) fn measure<F: Future>(
        &self,
        mut half: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            let stint = self.is_timed.get().then(Stint::start);
            let polled = half.as_mut().poll(context);
            if let Some(stint) = stint {
                stint.end(&self.payer.borrow());
            }
            polled
        })
    }

    pub(crate) fn open(&self, Pass { payer, admitted }: Pass) {
        if self.is_provisional.take() {
            payer.add(self.payer.borrow().take_time());
        }
        self.is_timed.set(payer.is_timed());
        self.payer.replace(payer);
        self.admitted.set(Some(admitted));
    }
}
