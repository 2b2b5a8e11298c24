import assert from 'node:assert/strict';
import { test } from 'node:test';

import { readable } from '../value.mjs';
import { bytes, count, percent, putting, quoted, several, span } from '../words.mjs';

test('figures are short, and what is not known is no figure', () => {
  assert.deepEqual([undefined, 0, 999, 41_000_000, 5_242_880_000].map(bytes), ['–', '0 B', '999 B', '41 MB', '5.24 GB']);
  assert.deepEqual([undefined, 18220].map(count), ['–', '18,220']);
  assert.deepEqual([1, 0.9999, 0.28, 0].map(percent), ['100 %', '99 %', '28 %', '0 %']);
  assert.deepEqual([several(1, 'copy', 'copies'), several(2, 'copy', 'copies')], ['1 copy', '2 copies']);
  assert.deepEqual([-5, 59_400, 780_000, 7_200_000, 345_600_000].map(span), ['0 s', '59 s', '13 min', '2 h', '4 d']);
});

test('a key in a command is one word of a shell', () => {
  assert.equal(quoted('user:42'), 'user:42');
  assert.equal(quoted("a b'; rm -rf $HOME"), `'a b'\\''; rm -rf $HOME'`);
  assert.equal(quoted(''), "''");
});

test('a key that was pasted into a terminal is text, whatever is in it', () => {
  assert.equal(quoted("it's\x03\nrm \\ \u202e"), `$'it\\x27s\\x03\\x0arm \\x5c \\u202e'`);
  assert.equal(quoted("\\'; rm x; #"), `''\\\\''\\''; rm x; #'`);
  assert.equal(putting('-x', 'hello', 'kv'), 'annulus put --keyspace kv -- -x hello');
  assert.equal(putting('user:42', 'hello', 'kv'), 'annulus put user:42 hello --keyspace kv');
  assert.equal(putting('a\0b', 'hello', 'kv'), null);
});

test('JSON is shown with nothing changed but its spaces, and with few of those', () => {
  const shown = value => readable(Buffer.from(value).toString('base64')).text;
  for (const stored of ['{"amount":1234567890.123456789}', '[1e400]', '{"role":"admin","role":"guest"}']) assert.equal(shown(stored), stored);
  assert.equal(shown('{ "a b": ["\\" ", 1] }'), '{"a b":["\\" ",1]}');
  const deep = `${'['.repeat(500)}${'0,'.repeat(1000)}0${']'.repeat(500)}`;
  assert.equal(shown(deep).length, deep.length);
});

test('values are shown as what they are', () => {
  const shown = value => readable(Buffer.from(value).toString('base64'));
  assert.deepEqual(shown('["milk"]'), { kind: 'JSON', text: '["milk"]', size: 8, isCut: false });
  assert.equal(shown('grüß').kind, 'text');
  assert.equal(shown('42').kind, 'text');
  assert.equal(shown('{"id":12345678901234567890}').text, '{"id":12345678901234567890}');
  assert.match(shown([0x89, 0x50, 0x4e, 0x47]).text, /^0000 {2}89 50 4e 47 +\.PNG$/);
  assert.equal(shown('x'.repeat(100_000)).isCut, true);
  assert.equal(shown('').text, '');
});
