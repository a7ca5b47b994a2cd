//! Time and chance for a world of several cells: a storm of faults, and then calm.

use std::cell::{Cell as Shared, RefCell};
use std::rc::Rc;
use std::time::Duration;

use crate::rng::Rng;
use crate::tasks::{Owner, Tasks, Waiting};

/// How long clients and faults go on, in microseconds.
const STORM: u64 = 60_000;
/// After that, all has this many pauses to end.
const CALM_PAUSES: usize = 2_000;

pub(crate) struct Storm {
    pub(crate) tasks: Tasks,
    pub(crate) changed: Waiting,
    /// Commits and requests that are on their way.
    under_way: Shared<usize>,
    timeout: Duration,
    rng: RefCell<Rng>,
}

impl Storm {
    pub(crate) fn new(mut rng: Rng) -> Rc<Self> {
        Rc::new(Storm {
            tasks: Tasks::default(),
            changed: Waiting::default(),
            under_way: Shared::new(0),
            timeout: Duration::from_micros(rng.between(500, 4_000)),
            rng: RefCell::new(rng),
        })
    }

    pub(crate) fn is_calm(&self) -> bool {
        self.tasks.now() > STORM
    }

    pub(crate) fn choose(&self, bound: usize) -> usize {
        self.rng.borrow_mut().index(bound)
    }

    /// Whether a fault strikes that does so once in so many times.
    pub(crate) fn strikes(&self, times: usize) -> bool {
        !self.is_calm() && self.choose(times) == 0
    }

    /// Tells the other tasks what this one has done, and lets time pass.
    pub(crate) async fn pause(&self, typical_micros: u64) {
        self.changed.wake();
        let micros = self.rng.borrow_mut().latency(typical_micros).min(STORM / 3);
        self.tasks.sleep(Duration::from_micros(micros)).await;
    }

    /// Whether this comes true in time.
    pub(crate) async fn soon(&self, mut is_true: impl FnMut() -> bool) -> bool {
        self.changed.wake();
        self.tasks
            .within(self.timeout, &self.changed, || is_true().then_some(()))
            .await
            .is_some()
    }

    /// Runs work in another process, where it goes on when the caller has given up or died.
    pub(crate) fn elsewhere<T: 'static>(
        self: &Rc<Self>,
        work: impl Future<Output = T> + 'static,
    ) -> impl Future<Output = Option<T>> {
        let answer = Rc::new((RefCell::new(None), Waiting::default()));
        // In a box, a large future is not copied with each one around it.
        let (world, sender, work) = (Rc::clone(self), Rc::clone(&answer), Box::pin(work));
        self.under_way.update(|count| count + 1);
        self.tasks.spawn(Owner::World, async move {
            world.pause(if world.strikes(60) { 3_000 } else { 5 }).await;
            let done = work.await;
            world.pause(5).await;
            sender.0.replace(Some(done));
            sender.1.wake();
            world.under_way.update(|count| count - 1);
        });
        async move {
            let (outcome, arrived) = &*answer;
            if self.strikes(100) {
                return None;
            }
            self.changed.wake();
            self.tasks.within(self.timeout, arrived, || outcome.take()).await
        }
    }

    /// Whether this comes true in the calm, while nothing is on its way.
    pub(crate) async fn comes_to_rest(&self, rests: impl Fn() -> bool) -> bool {
        for _ in 0..CALM_PAUSES {
            if self.under_way.get() == 0 && rests() {
                return true;
            }
            self.pause(300).await;
        }
        false
    }
}
