// What requests were like in the last ten minutes: three lines, each from 0 to its highest. Pure.

/** Of the `{every_ms, rows}` that a node tells: `[{name, values, highest, last}]`; `undefined` is a value that there was not. */
export function lines({ every_ms, rows }) {
  const line = (name, of) => {
    const values = rows.map(of), known = values.filter(value => value !== undefined);
    return { name, values, highest: Math.max(0, ...known), last: values.at(-1) };
  };
  return [
    line('requests', row => row.requests * 1000 / every_ms),
    line('failed', row => (row.requests ? row.failed / row.requests : undefined)),
    line('p99', row => row.p99_ms),
  ];
}

/** The path of a line in a box of 120 x 24, the latest at the right; what there was not is a gap. */
export function path({ values, highest }, width = 120, height = 24) {
  const step = width / 119, begin = width - (values.length - 1) * step;
  let isOn = false;
  return values.map((value, at) => {
    if (value === undefined) {
      isOn = false;
      return '';
    }
    const to = `${isOn ? 'L' : 'M'}${(begin + at * step).toFixed(1)} ${(height - height * (highest ? value / highest : 0)).toFixed(1)}`;
    // A point alone is seen, too.
    const dot = isOn ? '' : 'h.1';
    isOn = true;
    return to + dot;
  }).join('');
}
