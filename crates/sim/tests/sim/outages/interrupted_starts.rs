//! After an outage, the brokers' starts are interrupted before they register.

use tokio::time::sleep;
use vltava_host::disk::Faults;
use vltava_sim::{Cluster, ClusterOptions, InFlight};
use vltava_testing::alone;
use vltava_types::BrokerEpoch;

use super::{BROKERS, Run, SECOND, check, with_controller};

/// About as many changes as a start makes to a log directory.
const MAX_CHANGES: u64 = 50;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Interruption {
    Kill,
    PowerLoss,
    Shutdown,
}

impl Run {
    /// Starts the broker without a way to the controller, and ends it while it loads its logs, or else after that.
    async fn interrupt_start(&mut self, broker: i32, interruption: Interruption) {
        let change = Some(1 + self.random.below(MAX_CHANGES));
        let faults = match interruption {
            Interruption::Kill => Faults { process_ends_at: change, ..Faults::default() },
            Interruption::PowerLoss => Faults { power_fails_at: change, ..Faults::default() },
            Interruption::Shutdown => Faults::default(),
        };
        let start = move |cluster: &mut Cluster| {
            cluster.restart(broker);
            cluster.isolate(broker);
            cluster.disk(broker, 1).set_faults(faults);
            cluster.disk(broker, 1).stop_together_with(cluster.disks(broker));
        };
        self.operator.act(start).await;
        let is_due = move |cluster: &mut Cluster| cluster.is_without_power(broker) || cluster.view(broker).is_some();
        while !self.operator.act(is_due).await {}
        match interruption {
            Interruption::Kill => self.operator.act(move |cluster| cluster.kill(broker)).await,
            Interruption::PowerLoss => self.operator.act(move |cluster| cluster.crash(broker)).await,
            Interruption::Shutdown => self.stop(broker).await,
        }
    }

    /// Interrupts several starts of each broker, and then lets them start.
    async fn start_at_last(&mut self, brokers: &[i32]) {
        use Interruption::{Kill, PowerLoss, Shutdown};
        sleep(5 * SECOND).await;
        for &broker in brokers {
            for interruption in [Kill, PowerLoss, Shutdown, Kill] {
                self.interrupt_start(broker, interruption).await;
            }
        }
        for &broker in brokers {
            self.operator.act(move |cluster| cluster.heal(broker, InFlight::Lost)).await;
            self.start(broker).await;
        }
    }
}

fn layout(options: &mut ClusterOptions) {
    with_controller(options);
    options.data_disks = if options.seed.is_multiple_of(2) { 1 } else { 2 };
}

#[test]
fn complete_logs_are_elected_without_the_node_that_never_returns() {
    alone(|| {
        check(layout, |mut run, _| async move {
            run.operator.act(|cluster| BROKERS.into_iter().for_each(|broker| cluster.kill(broker))).await;
            let brokers = run.shuffled();
            run.start_at_last(&brokers[..2]).await;
            run.audit(20 * SECOND).await
        });
    });
}

#[test]
fn a_clean_shutdown_stays_clean() {
    alone(|| {
        check(layout, |mut run, seed| async move {
            for broker in run.shuffled() {
                run.stop(broker).await;
            }
            run.start_at_last(&BROKERS).await;
            run.audit(20 * SECOND).await?;
            for broker in BROKERS {
                let view = run.operator.act(move |cluster| cluster.view(broker)).await.expect("it runs");
                let epoch = view.broker().expect("it is a broker").replicas.previous_broker_epoch();
                assert_ne!(epoch, BrokerEpoch::NONE, "seed {seed}, broker {broker}");
            }
            Ok(())
        });
    });
}
