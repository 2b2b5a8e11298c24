// The pages as they are in the tree, so that a change is seen without a build. Before a node that runs:
// `node storage-node/console/tests/browser/tree.mjs 127.0.0.1:9701`

import { readFile } from 'node:fs/promises';
import { createServer, request } from 'node:http';
import { extname } from 'node:path';
import { pathToFileURL } from 'node:url';

const PAGES = new URL('../../', import.meta.url);

const TYPES = { '.html': 'text/html', '.css': 'text/css', '.mjs': 'text/javascript', '.svg': 'image/svg+xml' };

/** Serves them; whatever else is asked for, `answer(request, response)` says. Resolves to their address, and how to end that. */
export async function serve(answer, port = 0) {
  const server = createServer(async (asked, response) => {
    // An address has no steps up any more once it is parsed.
    const { pathname } = new URL(asked.url, 'http://tree');
    if (pathname === '/') return response.writeHead(302, { location: 'console/' }).end();
    if (!pathname.startsWith('/console/')) return answer(asked, response);
    const path = pathname.slice('/console/'.length) || 'index.html';
    const text = await readFile(new URL(path, PAGES)).catch(() => null);
    if (text === null) return response.writeHead(404).end();
    return response.writeHead(200, { 'content-type': `${TYPES[extname(path)] ?? 'text/plain'}; charset=utf-8`, 'cache-control': 'no-store' }).end(text);
  });
  await new Promise(done => server.listen(port, '127.0.0.1', done));
  const end = () => {
    server.closeAllConnections();
    return new Promise(done => server.close(done));
  };
  return { url: `http://127.0.0.1:${server.address().port}/`, end };
}

/** Has a node answer, such as `127.0.0.1:9701`. */
export const askNode = node => ({ method, url, headers }, response) => {
  const passed = request(`http://${node}${url}`, { method, headers }, answer => answer.pipe(response.writeHead(answer.statusCode, answer.headers)));
  passed.on('error', error => (response.headersSent ? response.destroy() : response.writeHead(502).end(error.message)));
  response.on('close', () => passed.destroy());
  passed.end();
};

if (import.meta.url === pathToFileURL(process.argv[1]).href) {
  const node = process.argv[2] ?? '127.0.0.1:9701';
  const { url } = await serve(askNode(node), 9600 - 1);
  console.log(`${url} has the pages of this tree, and what ${node} says`);
}
