//! Tells files that cannot be applied from a cluster that merely differs. That needs no secrets, and no right to change
//! anything.

use vltava_client::Admin;
use vltava_schema_client::Client;

use super::desired::{Desired, HIDDEN};
use super::execution::validate_stage;
use super::plan::plan;
use super::requests::has_denial;
use super::state::State;
use crate::forecast::{Effect, Forecast};

#[derive(Default)]
#[non_exhaustive]
pub struct Checked {
    /// Why no flag and no secret would let the files be applied, with a line for each step.
    pub refusals: Vec<String>,
    /// The cluster did not validate some steps, because the caller may not take them.
    pub is_partial: bool,
}

/// Changes nothing.
pub async fn check(
    admin: &mut Admin,
    registry: Option<&Client>,
    mut desired: Desired,
    state: &State,
    prune: bool,
    forecast: &Forecast,
) -> anyhow::Result<Checked> {
    assume_secrets(&mut desired, state);
    let plan = plan(&desired, state, prune);
    let mut checked = Checked { refusals: plan.refusals(true), is_partial: false };
    let lockouts = forecast.effects.iter().filter_map(Effect::obstacle);
    checked.refusals.extend(lockouts.map(|obstacle| format!("cannot apply the files: {obstacle}")));
    if !checked.refusals.is_empty() {
        return Ok(checked);
    }
    for steps in plan.stages() {
        match validate_stage(admin, registry, steps).await {
            Err(error) if has_denial(&error) => checked.is_partial = true,
            refusals => {
                for refusal in refusals? {
                    if refusal.is_denial {
                        checked.is_partial = true;
                    } else {
                        checked.refusals.push(refusal.message);
                    }
                }
            }
        }
    }
    Ok(checked)
}

/// A secret that the files give is not missing, although it could not be read.
fn assume_secrets(desired: &mut Desired, state: &State) {
    for user in desired.users.iter_mut().flat_map(|users| users.values_mut()).filter(|user| !user.is_hidden) {
        // Validation sends no password.
        user.password.get_or_insert_with(|| HIDDEN.to_owned());
    }
    // A broker may reject the other configs without the secret, as it does a key store without its password.
    desired.configs.retain(|resource, settings| {
        let is_stored = |name: &String| state.configs.get(resource).is_some_and(|it| it.own.contains_key(name));
        settings.values.iter().all(|(name, setting)| !setting.is_secret || setting.value.is_some() || is_stored(name))
    });
}
