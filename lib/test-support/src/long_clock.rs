//! A key whose clock has very many actors, because each unclean start of an owner added one.

use annulus_causality::{
    ConflictPolicy, Content, HlcStamp, KeyState, NewWrite, VnodeClock, VnodeId,
};

/// Number of actors in the key's clock. It is independent of the limit in the code, so that it shows if that limit is
/// too low.
pub const ACTORS: u64 = 1_100;

/// Returns the state of a key with one value, "old", that many vnodes have overwritten one after the other.
pub fn written_by(vnodes: u64, now_ms: u64) -> KeyState {
    let mut state = KeyState::new();
    for vnode in 1..=vnodes {
        let mut clock = VnodeClock::create(VnodeId(vnode));
        let lease = clock.needs_lease().unwrap();
        clock.lease_granted(&lease);
        let write = NewWrite {
            content: Content::Value("old".into()),
            stamp: HlcStamp::of_write(now_ms, state.max_stamp()),
            expires_at_ms: None,
            request_id: None,
        };
        let (seen, policy) = (state.context(), ConflictPolicy::Siblings);
        let minted = clock.mint(Some(&state), &seen, write, policy);
        state = minted.unwrap().state;
    }
    state
}
