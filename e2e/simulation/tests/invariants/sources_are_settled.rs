//! I11, for data that a move copies: a source sends no data before it has completed all writes from the time when only
//! the old owners got them.

use annulus_node::simulation::Served;

use crate::broken::Broken;

pub(super) fn served(served: &Served) -> Result<(), Broken> {
    if served.is_settled {
        return Ok(());
    }
    let what = format!(
        "{} gives a page before its older writes are settled",
        served.node
    );
    Err(Broken::new("I11 barriers hold", what))
}
