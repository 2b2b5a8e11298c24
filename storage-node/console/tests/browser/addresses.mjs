// Every page there is: its address by a name for it, and what is there once it is complete.

export const PAGES = {
  now: ['#/', '[data-verdict] svg.band'],
  ring: ['#/ring', 'path[data-partitions]'],
  key: ['#/ring/key/kv/user%3A42', '.owned path'],
  gossip: ['#/gossip', 'tr[data-node]'],
  data: ['#/data/kv/cart', '.owners li'],
  quorum: ['#/learn', '[data-quorum]'],
  away: ['#/learn/away', '.levels'],
  write: ['#/learn/write', '.steps'],
  rumors: ['#/learn/gossip', '.node'],
};
