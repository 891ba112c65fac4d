//! An executor with a virtual clock, which jumps to the next timer when no task can run.
//!
//! Tasks run in the order of their creation, not of their wakeups, because tokio's channels wake in a random order.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::AsyncRuntime;
use openraft_rt_tokio::TokioRuntime;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The start of each run. It leaves room for subtracting durations.
const START: Instant = Instant(Duration::from_secs(86_400));
/// The ID of the future that [`Executor::block_on`] runs.
const MAIN: u64 = 0;

thread_local! {
    static NOW: Cell<Instant> = const { Cell::new(START) };
    static LAST_ID: Cell<u64> = const { Cell::new(MAIN) };
    static SPAWNED: RefCell<Vec<BoxFuture<'static, ()>>> = const { RefCell::new(Vec::new()) };
    static TIMERS: RefCell<BTreeMap<(Instant, u64), Waker>> = const { RefCell::new(BTreeMap::new()) };
}

fn next_id() -> u64 {
    LAST_ID.set(LAST_ID.get() + 1);
    LAST_ID.get()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Instant(Duration);

impl openraft::Instant for Instant {
    fn now() -> Self {
        NOW.get()
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        self.0.checked_add(duration).map(Self)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        self.0.checked_sub(duration).map(Self)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - duration)
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

pub struct Sleep {
    deadline: Instant,
    id: u64,
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if NOW.get() >= self.deadline {
            return Poll::Ready(());
        }
        TIMERS.with_borrow_mut(|timers| timers.insert((self.deadline, self.id), context.waker().clone()));
        Poll::Pending
    }
}

pub struct Timeout<F> {
    future: Pin<Box<F>>,
    sleep: Sleep,
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, &'static str>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => Pin::new(&mut self.sleep).poll(context).map(|()| Err("timed out")),
        }
    }
}

struct TaskWaker {
    id: u64,
    woken: Arc<Mutex<BTreeSet<u64>>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.woken.lock().insert(self.id);
    }
}

#[derive(Debug)]
pub struct Executor;

impl AsyncRuntime for Executor {
    type JoinError = oneshot::error::RecvError;
    type JoinHandle<T: Send + 'static> = oneshot::Receiver<T>;
    type Sleep = Sleep;
    type Instant = Instant;
    type TimeoutError = &'static str;
    type Timeout<R, F: Future<Output = R> + Send> = Timeout<F>;
    type ThreadLocalRng = <TokioRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = <TokioRuntime as AsyncRuntime>::Watch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: Send + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<F: Future<Output: Send + 'static> + Send + 'static>(future: F) -> oneshot::Receiver<F::Output> {
        let (sender, output) = oneshot::channel();
        SPAWNED.with_borrow_mut(|spawned| spawned.push(Box::pin(async { drop(sender.send(future.await)) })));
        output
    }

    fn sleep(duration: Duration) -> Sleep {
        Self::sleep_until(NOW.get() + duration)
    }

    fn sleep_until(deadline: Instant) -> Sleep {
        Sleep { deadline, id: next_id() }
    }

    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, future: F) -> Timeout<F> {
        Self::timeout_at(NOW.get() + duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(deadline: Instant, future: F) -> Timeout<F> {
        Timeout { future: Box::pin(future), sleep: Self::sleep_until(deadline) }
    }

    /// A panic in a task ends the whole run.
    fn is_panic(_: &Self::JoinError) -> bool {
        false
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        unreachable!("the runtime that wraps this executor has a seeded generator")
    }

    fn new(_threads: usize) -> Self {
        Self
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        NOW.set(START);
        TIMERS.take();
        SPAWNED.take();

        let mut main = pin!(future);
        let mut tasks = BTreeMap::new();
        let woken = Arc::new(Mutex::new(BTreeSet::from([MAIN])));
        loop {
            for task in SPAWNED.take() {
                let id = next_id();
                tasks.insert(id, task);
                woken.lock().insert(id);
            }

            let round = std::mem::take(&mut *woken.lock());
            if round.is_empty() {
                let ((deadline, _), waker) =
                    TIMERS.with_borrow_mut(BTreeMap::pop_first).expect("every task is blocked");
                NOW.set(deadline);
                waker.wake();
            }

            for id in round {
                let waker = Waker::from(Arc::new(TaskWaker { id, woken: woken.clone() }));
                let mut context = Context::from_waker(&waker);
                if id == MAIN {
                    if let Poll::Ready(output) = main.as_mut().poll(&mut context) {
                        return output;
                    }
                } else if tasks.get_mut(&id).is_some_and(|task| task.as_mut().poll(&mut context).is_ready()) {
                    tasks.remove(&id);
                }
            }
        }
    }
}
