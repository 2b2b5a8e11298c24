// A real browser without a window, driven over two pipes by its debugging protocol. It needs Debian's
// `chromium-headless-shell`, or a Chromium that $CHROMIUM names, and no package.

import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** The browser's program. */
const PROGRAM = process.env.CHROMIUM ?? 'chromium-headless-shell';

/** How often a page is asked for what is waited for. */
const POLL_EVERY = 50;

/** A browser that has not ended after so long is killed. */
const END_WITHIN = 3000;

/** What takes longer will never be answered. */
const ANSWERS_WITHIN = 20_000;

const pause = time => new Promise(done => setTimeout(done, time));

/** A running browser. */
export class Browser {
  #child; #profile; #next = 1; #waiting = new Map(); #listeners = new Set();

  constructor() {
    this.#profile = mkdtempSync(join(tmpdir(), 'annulus-browser-'));
    // Containers and root have no sandbox to offer; the pages are the project's own.
    const options = ['--no-sandbox', '--disable-gpu', '--disable-dev-shm-usage', '--hide-scrollbars', '--remote-debugging-pipe'];
    this.#child = spawn(PROGRAM, [...options, `--user-data-dir=${this.#profile}`], { stdio: ['ignore', 'ignore', 'ignore', 'pipe', 'pipe'] });
    const ended = why => {
      for (const { fail } of this.#waiting.values()) fail(new Error(`${PROGRAM} ${why}`));
      this.#waiting.clear();
    };
    this.#child.on('error', error => ended(`does not start: ${error.message}`));
    this.#child.on('exit', () => ended('has ended'));
    this.#child.stdio[3].on('error', () => {});
    let text = '';
    this.#child.stdio[4].setEncoding('utf8').on('data', more => {
      const messages = (text + more).split('\0');
      text = messages.pop();
      for (const message of messages) this.#take(JSON.parse(message));
    });
  }

  #take({ id, error, result, method, params, sessionId }) {
    if (id === undefined) {
      for (const listener of this.#listeners) listener({ method, params, sessionId });
      return;
    }
    const { done, fail, asked } = this.#waiting.get(id) ?? {};
    this.#waiting.delete(id);
    if (error) fail?.(new Error(`${asked}: ${error.message}`));
    else done?.(result);
  }

  /** Calls a method of the protocol. */
  call(method, params = {}, sessionId = undefined) {
    const id = this.#next++;
    return new Promise((done, fail) => {
      const late = setTimeout(() => this.#take({ id, error: { message: `no answer within ${ANSWERS_WITHIN} ms` } }), ANSWERS_WITHIN);
      const settled = settle => what => { clearTimeout(late); settle(what); };
      this.#waiting.set(id, { done: settled(done), fail: settled(fail), asked: method });
      this.#child.stdio[3].write(`${JSON.stringify({ id, method, params, sessionId })}\0`);
    });
  }

  /** Opens an address in a tab of its own. */
  async open(url, { width = 1400, height = 900, dark = false } = {}) {
    const { targetId } = await this.call('Target.createTarget', { url: 'about:blank' });
    const { sessionId } = await this.call('Target.attachToTarget', { targetId, flatten: true });
    const page = new Page((method, params) => this.call(method, params, sessionId), new URL(url).origin);
    this.#listeners.add(event => event.sessionId === sessionId && page.heard(event));
    for (const domain of ['Runtime', 'Network', 'Log', 'Page']) await page.call(`${domain}.enable`);
    await page.resize(width, height);
    await page.call('Emulation.setEmulatedMedia', { features: [{ name: 'prefers-color-scheme', value: dark ? 'dark' : 'light' }] });
    await page.call('Page.navigate', { url });
    return page;
  }

  /** Ends it, and removes what it kept. */
  async close() {
    const gone = new Promise(done => this.#child.on('exit', done));
    const isRunning = this.#child.pid && this.#child.exitCode === null && this.#child.signalCode === null;
    this.call('Browser.close').catch(() => {});
    if (isRunning) await Promise.race([gone, pause(END_WITHIN)]);
    this.#child.kill('SIGKILL');
    // Its own children may hold the other ends for longer, and Node would wait for them.
    for (const pipe of this.#child.stdio.slice(3)) pipe.destroy();
    rmSync(this.#profile, { recursive: true, force: true, maxRetries: 10 });
  }
}

/** One tab. */
export class Page {
  /** What should not be: errors in scripts, and requests to any other place. */
  complaints = [];
  #origin;

  constructor(call, origin) {
    this.call = call;
    this.#origin = origin;
  }

  heard({ method, params }) {
    if (method === 'Runtime.exceptionThrown') this.complaints.push(params.exceptionDetails.exception?.description ?? params.exceptionDetails.text);
    if (method === 'Runtime.consoleAPICalled' && params.type === 'error') this.complaints.push(params.args.map(arg => arg.value ?? arg.description).join(' '));
    // Without its policy's leave a page loads nothing, and says so here.
    if (method === 'Log.entryAdded' && params.entry.source === 'security') this.complaints.push(params.entry.text);
    const url = method === 'Network.requestWillBeSent' ? params.request.url : '';
    if (/^(https?|wss?):/.test(url) && new URL(url).origin !== this.#origin) this.complaints.push(`asked elsewhere: ${url}`);
  }

  resize(width, height) {
    return this.call('Emulation.setDeviceMetricsOverride', { width, height, deviceScaleFactor: 1, mobile: width < 600 });
  }

  /** What an expression is there. */
  async evaluate(expression) {
    const { result, exceptionDetails } = await this.call('Runtime.evaluate', { expression, awaitPromise: true, returnByValue: true });
    if (exceptionDetails) throw new Error(`${expression}: ${exceptionDetails.exception?.description ?? exceptionDetails.text}`);
    return result.value;
  }

  /** The text of the first element that a selector finds; waits for it, and fails with what is there instead. */
  async see(selector, seconds = 10) {
    for (const end = performance.now() + 1000 * seconds; ; await pause(POLL_EVERY)) {
      const text = await this.evaluate(`document.querySelector(${JSON.stringify(selector)})?.textContent`);
      if (text !== undefined) return text;
      if (performance.now() > end) throw new Error(`no ${selector} within ${seconds} s; the page says: ${await this.evaluate('document.body.innerText')}`);
    }
  }

  /** Goes to another page of the console, as a click on its link does. */
  go(hash) {
    return this.evaluate(`void (location.hash = ${JSON.stringify(hash)})`);
  }

  /** Waits until the browser has nothing to do, and what came late is drawn, too. */
  settle() {
    return this.evaluate('new Promise(done => setTimeout(() => requestIdleCallback(() => done(), { timeout: 1000 }), 150))');
  }

  /** Presses a key that writes nothing, such as `Tab`. */
  async press(key) {
    const code = { Tab: 9, Enter: 13, ArrowLeft: 37, ArrowRight: 39 }[key];
    for (const type of ['rawKeyDown', 'keyUp']) await this.call('Input.dispatchKeyEvent', { type, key, code: key, windowsVirtualKeyCode: code });
  }

  /** A picture as PNG: of the whole page, or of what is seen without scrolling. */
  async picture({ isWhole = true } = {}) {
    const { data } = await this.call('Page.captureScreenshot', { format: 'png', captureBeyondViewport: isWhole });
    return Buffer.from(data, 'base64');
  }

  /** Closes the tab, and with it what the node streams to it. */
  close() {
    return this.call('Page.close');
  }
}
