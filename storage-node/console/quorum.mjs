// What N copies, W and R promise. Pure.

/** `n` copies, of which `w` must have a write on disk and `r` must answer a read. */
export function promises({ n, w, r }) {
  return {
    /** Every read asks at least one copy that has the last acknowledged write. */
    seesLatest: w + r > n,
    /** So many copies are in both, at least. */
    overlap: Math.max(0, w + r - n),
    readsSurvive: n - r,
    writesSurvive: n - w,
  };
}

/** A level as a number of copies: `one`, `quorum`, `all`, or the number itself. */
export function copiesOf(level, n) {
  const named = { one: 1, quorum: Math.floor(n / 2) + 1, local_quorum: Math.floor(n / 2) + 1, all: n };
  return Math.min(n, named[level] ?? (Number(level) || 1));
}
