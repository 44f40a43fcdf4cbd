// Three real nodes with a small cache, users and an admin token, which the test can kill and start again.

'use strict';

const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { mkdtempSync, rmSync, writeFileSync } = require('node:fs');
const net = require('node:net');
const os = require('node:os');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');

const TOKEN = '0123456789abcdef0123456789abcdef';
const PASSWORD = 'secret';
const USERS = ['web', 'api', 'reports'];
const CONFIG = `memory-limit = "16m"
[[namespace]]
prefix = "session:"
memory_min = "2m"
[[namespace]]
prefix = "report:"
memory_max = "4m"
`;

/** Waits until the function gives something true, and returns its last result. */
async function until(look, timeoutMs = 60000) {
  const end = Date.now() + timeoutMs;
  let seen = await look();
  while (!seen && Date.now() < end) {
    await sleep(100);
    seen = await look();
  }
  return seen;
}

async function freePorts(count) {
  const servers = Array.from({ length: count }, () => net.createServer().listen(0, '127.0.0.1'));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  return ports;
}

class Cluster {
  nodes = [];
  #binary;
  #folder = mkdtempSync(path.join(os.tmpdir(), 'memring-page-'));

  constructor(binary) {
    this.#binary = binary;
    const files = { token: TOKEN, users: USERS.map((user) => `${user}:${PASSWORD}\n`).join(''), 'memring.toml': CONFIG };
    for (const [name, text] of Object.entries(files)) writeFileSync(path.join(this.#folder, name), text, { mode: 0o600 });
  }

  async found() {
    const ports = await freePorts(9);
    this.nodes = ['a', 'b', 'c'].map((zone, at) => {
      const [client, peer, admin] = ports.slice(3 * at);
      return { name: `cache-${at}`, zone: `zone-${zone}`, client, peer, admin, url: `http://127.0.0.1:${admin}/` };
    });
    await Promise.all(this.nodes.map((node) => this.start(node)));
    await this.synced();
  }

  /** Waits until every node has all its copies. */
  async synced() {
    const isSynced = async () => (await api(this.nodes[0], 'cluster')).members.every((member) => member.synced === 1);
    if (!await until(isSynced, 180000)) throw new Error('the nodes do not get in sync');
  }

  async start(node) {
    const join = this.nodes.map(({ peer }) => `127.0.0.1:${peer}`).join(',');
    const options = ['serve', '--config', 'memring.toml', '--auth-file', 'users', '--admin-token-file', 'token', '--name', node.name,
      '--zone', node.zone, '--port', node.client, '--peer-port', node.peer, '--admin-port', node.admin, '--join', join, '--expect', 3];
    node.process = spawn(this.#binary, options.map(String), { cwd: this.#folder, stdio: 'ignore' });
    const isReady = () => fetch(`${node.url}readyz`).then((response) => response.ok, () => false);
    if (!await until(isReady)) throw new Error(`${node.name} is not ready`);
  }

  kill(node) {
    node.process?.kill('SIGKILL');
  }

  stop() {
    this.nodes.forEach((node) => this.kill(node));
    rmSync(this.#folder, { recursive: true, force: true });
  }
}

/** A connection to the client port, on which a user has logged in. */
function connect(node, user, localAddress) {
  const socket = net.connect({ host: '127.0.0.1', port: node.client, localAddress, noDelay: true });
  const login = `${user} ${PASSWORD}`;
  socket.write(`set auth 0 0 ${login.length}\r\n${login}\r\n`);
  return socket;
}

/** Sends requests, and waits until all of them are answered. */
async function send(node, requests) {
  const socket = connect(node, USERS[0]);
  socket.write(`${requests}mn\r\n`);
  let tail = '';
  for await (const part of socket) {
    tail = tail.slice(-4) + part.toString('latin1');
    if (tail.endsWith('MN\r\n')) break;
  }
}

/** An answer of the admin port. */
async function api(node, route) {
  const response = await fetch(`${node.url}api/${route}`, { headers: { Authorization: `Bearer ${TOKEN}` } });
  if (!response.ok) throw new Error(`/api/${route} answers ${response.status}`);
  return response.json();
}

module.exports = { Cluster, TOKEN, api, connect, send, until };
