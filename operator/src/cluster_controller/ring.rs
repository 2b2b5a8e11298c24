//! The placement: gives `annulus-ring-control` its input, and carries out its steps.

pub(super) mod drive_membership;
pub(super) mod relocating;
pub(super) mod rollout_first;
pub(super) mod rules;
pub(super) mod unheard_owners;
pub(super) mod zones;
