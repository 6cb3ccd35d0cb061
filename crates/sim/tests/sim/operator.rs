//! Lets a scenario, which runs as a client, act on the cluster between two steps.

use std::cell::RefCell;
use std::rc::Rc;

use tokio::sync::oneshot;
use vltava_sim::{Cluster, ClusterOptions, Exit};

#[derive(Default)]
pub struct Operator(RefCell<Vec<Action>>);

type Action = Box<dyn FnOnce(&mut Cluster)>;

impl Operator {
    pub async fn act<T: 'static>(&self, action: impl FnOnce(&mut Cluster) -> T + 'static) -> T {
        let (sender, result) = oneshot::channel();
        self.0.borrow_mut().push(Box::new(move |cluster| drop(sender.send(action(cluster)))));
        result.await.expect("the cluster runs")
    }

    pub async fn until_exited(&self, broker: i32) {
        while self.act(move |cluster| cluster.exit_status(broker)).await != Some(Exit::Clean) {}
        self.act(move |cluster| cluster.kill(broker)).await;
    }
}

pub fn run<F: Future<Output = turmoil::Result> + 'static>(
    options: &ClusterOptions,
    scenario: impl FnOnce(Rc<Operator>) -> F,
) {
    let mut cluster = Cluster::new(options);
    let operator = Rc::<Operator>::default();
    cluster.client("client", scenario(Rc::clone(&operator)));
    while !cluster.step().unwrap_or_else(|error| panic!("seed {}: {error}", options.seed)) {
        operator.0.take().into_iter().for_each(|action| action(&mut cluster));
    }
}
