// Which owner has which versions of a key. Pure.

/**
 * Of each owner `{node, copy, has, lacks, silent}`. `copy` is `same` (it has all that counts), `stale`, `absent` (it knows nothing of the key, and
 * others do) or `silent`.
 */
export function compare(owners) {
  const all = owners.flatMap(owner => owner.versions ?? []).filter(version => !version.replaced);
  const current = [...new Map(all.map(version => [version.id, version])).values()];
  return owners.map(({ node, versions: has, silent }) => {
    if (!has) return { node, copy: 'silent', has: [], lacks: [], silent };
    const lacks = current.filter(version => !has.some(({ id }) => id === version.id));
    const isSame = lacks.length === 0 && !has.some(version => version.replaced);
    return { node, copy: isSame ? 'same' : has.length ? 'stale' : 'absent', has, lacks };
  });
}
