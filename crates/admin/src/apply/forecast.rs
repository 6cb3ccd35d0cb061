//! The forecast of a plan.

use vltava_client::Admin;

use super::plan::Plan;
use super::state::State;
use super::step::{Alteration, Change, Step};
use crate::forecast::{self, Caller, Facts, Forecast};

impl Plan {
    /// Says what the plan will do. Marks the steps that turn out to be destructive, and refuses those that lock out the
    /// caller, whose client has this id.
    pub async fn forecast(&mut self, admin: &mut Admin, state: &State, client_id: String) -> Forecast {
        let mut facts = state.facts(client_id);
        let changes = Vec::from_iter(self.steps.iter().filter_map(change));
        forecast::gather(admin, &changes, &mut facts).await;
        self.judge(&facts)
    }

    pub(super) fn judge(&mut self, facts: &Facts) -> Forecast {
        let judged = self.steps.iter_mut().filter_map(|step| Some((change(step)?, step)));
        let (changes, mut steps): (Vec<_>, Vec<_>) = judged.unzip();
        let forecast = forecast::forecast(&changes, facts);
        for effect in &forecast.effects {
            if let Some((obstacle, last)) = effect.obstacle().zip(effect.causes.last()) {
                steps[*last].obstacle.get_or_insert(obstacle);
            }
            let is_marked = effect.causes.iter().any(|index| steps[*index].danger.is_some());
            if !is_marked && let Some((harm, last)) = effect.harm.zip(effect.causes.last()) {
                steps[*last].danger = Some(harm.to_string());
            }
        }
        forecast
    }
}

impl State {
    /// What is known without further requests.
    pub(super) fn facts(&self, client_id: String) -> Facts {
        let mut facts = Facts::new(Caller { principal: self.caller.clone(), client_id });
        if let Some(acls) = &self.acls {
            facts.set_access(self.authorizer.clone(), acls.iter().cloned().collect());
        }
        facts
    }
}

/// New passwords are left out, because they affect no client.
fn change(step: &Step) -> Option<forecast::Change> {
    Some(match &step.change {
        Change::Configs { resource, alterations } => {
            let (kind, name) = resource.on_wire();
            forecast::Change::Configs { kind, name, changes: alterations.iter().map(Alteration::change).collect() }
        }
        Change::CreateTopic { name, configs, .. } => {
            let configs = configs.iter().filter_map(|config| Some((config.name.clone(), config.to.clone()?)));
            forecast::Change::CreateTopic { name: name.clone(), configs: configs.collect() }
        }
        Change::Partitions { topic, to, .. } => forecast::Change::Partitions { topic: topic.clone(), count: *to },
        Change::DeleteTopic(name) => forecast::Change::DeleteTopic(name.clone()),
        Change::Quota { entity, limits } => forecast::Change::Quota { entity: entity.clone(), limits: limits.clone() },
        Change::SetPassword { new, is_replaced: true } => {
            forecast::Change::SetPassword { user: new.user.clone(), mechanism: new.credentials.first()?.0 }
        }
        Change::DeleteCredential { user, mechanism } => {
            forecast::Change::DeleteCredential { user: user.clone(), mechanism: *mechanism }
        }
        Change::AddAcl(acl) => forecast::Change::AddAcl(acl.clone()),
        Change::RemoveAcl(acl) => forecast::Change::RemoveAcl(acl.clone()),
        _ => return None,
    })
}
