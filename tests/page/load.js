// A light, varying load of several applications. Each reads through the cache, and stores what it misses.

'use strict';

const { createInterface } = require('node:readline');

const { connect } = require('./cluster');

const TICK_MS = 20;
const RECONNECT_MS = 1000;

/** It would run a script if the page took it for markup. Its start is a key prefix, too. */
const MARKUP = "<img/src=x/onerror=document.title='owned'>:1";

/** The rate of each is in reads per second, and swings around its mean by a third within the period. */
const APPLICATIONS = [
  { user: 'web', address: '127.0.0.11', rate: 70, periodS: 95, keys: 1500, bytes: 600, key: (n) => `session:${n}` },
  { user: 'web', address: '127.0.0.12', rate: 60, periodS: 140, keys: 30000, bytes: 6000, key: (n) => `page:/products/${n}/reviews?sort=newest` },
  { user: 'api', address: '127.0.0.13', rate: 30, periodS: 37, keys: 5000, bytes: 2000, key: (n) => `user:${n}:profile` },
  { user: 'reports', address: '127.0.0.14', rate: 10, periodS: 60, keys: 100000, bytes: 9000, key: (n) => `report:daily:${n}` },
  { user: 'api', address: '127.0.0.13', rate: 10, periodS: 60, keys: 1, bytes: 10, key: () => MARKUP },
];

/** Keeps a connection to a node, as far as the node runs. */
function link(node, application, isRunning) {
  const state = { socket: null };
  const open = () => {
    if (!isRunning()) return;
    const socket = connect(node, application.user, application.address);
    state.socket = socket;
    socket.on('close', () => setTimeout(open, RECONNECT_MS));
    // A killed node resets its connections, which then close.
    createInterface({ input: socket }).on('error', () => {}).on('line', (line) => {
      const missed = /^EN k(\S+)/.exec(line)?.[1];
      if (missed) socket.write(`ms ${missed} ${application.bytes} q\r\n${'x'.repeat(application.bytes)}\r\n`);
    });
  };
  open();
  return state;
}

/** Starts the load, spread over the nodes that run. Returns a function that stops it. */
function startLoad(nodes) {
  let isRunning = true;
  const clients = APPLICATIONS.map((application) => ({ application, due: 0, links: nodes.map((node) => link(node, application, () => isRunning)) }));
  const start = Date.now();
  let last = start;
  const timer = setInterval(() => {
    const now = Date.now();
    for (const client of clients) {
      const { rate, periodS, keys, key } = client.application;
      const open = client.links.filter(({ socket }) => socket.readyState === 'open');
      client.due += rate * (1 + Math.sin(2 * Math.PI * (now - start) / 1000 / periodS) / 3) * (now - last) / 1000;
      for (; client.due >= 1; client.due -= 1) {
        // Close to Zipf's distribution.
        open[Math.floor(Math.random() * open.length)]?.socket.write(`mg ${key(Math.floor(keys ** Math.random()))} k v\r\n`);
      }
    }
    last = now;
  }, TICK_MS);
  return () => {
    isRunning = false;
    clearInterval(timer);
    clients.flatMap((client) => client.links).forEach(({ socket }) => socket.destroy());
  };
}

module.exports = { MARKUP, startLoad };
