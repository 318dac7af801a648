// @ts-check
// As much of MQTT 5.0 as it takes to try something: one client over WebSocket, which subscribes and publishes at QoS 1.

const REASONS = new Map([[0x80, 'unspecified error'], [0x85, 'the client id is not valid'], [0x86, 'wrong user name or password'], [0x87, 'the rules do not allow it'],
  [0x88, 'the node cannot check logins at the moment'], [0x89, 'the node is busy'], [0x8a, 'banned'], [0x8b, 'the node is shutting down'], [0x8e, 'another client connected with this client id'], [0x8f, 'the filter is not valid'], [0x90, 'the topic is not valid'],
  [0x95, 'the packet is too large'], [0x97, 'a limit is reached'], [0x99, 'the payload format is not valid'], [0x9c, 'use another node'], [0x9d, 'the node has moved']]);

/** What a reason code says, and nothing where all is well. @param {number} code */
export const refusal = (code) => (code < 0x80 ? '' : `${REASONS.get(code) ?? 'refused'} (0x${code.toString(16)})`);

const utf8 = new TextEncoder();

/** @param {number} value */
function length(value) {
  const bytes = [];
  do { bytes.push((value % 128) + (value > 127 ? 128 : 0)); value = Math.floor(value / 128); } while (value > 0);
  return bytes;
}

/** With its length in front. @param {string | Uint8Array} value */
function field(value) {
  const bytes = typeof value === 'string' ? utf8.encode(value) : value;
  if (bytes.length > 65535) throw new RangeError('A name, a topic or a password can have at most 65,535 bytes.');
  return [bytes.length >> 8, bytes.length & 255, ...bytes];
}

/** @param {number} first @param {number[]} body @param {Uint8Array} [payload] */
function packet(first, body, payload = new Uint8Array()) {
  return new Uint8Array([first, ...length(body.length + payload.length), ...body, ...payload]);
}

/** A number of one to four bytes, and where it ends. @param {Uint8Array} bytes @param {number} at @returns {[number, number] | null} */
function number(bytes, at) {
  let value = 0;
  for (let place = 0; place < 4; place += 1) {
    if (at + place >= bytes.length) return null;
    value += (bytes[at + place] & 127) * 128 ** place;
    if (bytes[at + place] < 128) return [value, at + place + 1];
  }
  throw new RangeError('not MQTT');
}

/** @typedef {{topic: string, payload: Uint8Array, qos: number, retain: boolean}} Message */

/** A client from the moment that it connects. */
export class Client {
  /** @param {{user: string, password: string, id: string}} who @param {(message: Message) => void} got @param {(why: string) => void} ended */
  constructor({ user, password, id }, got, ended) {
    this.got = got;
    this.ended = ended;
    this.rest = new Uint8Array();
    this.next = 1;
    /** Who waits for the answer to which packet. @type {Map<number, (code: number) => void>} */
    this.waiting = new Map();
    this.why = 'the connection was closed';
    this.socket = new WebSocket(`${location.protocol === 'https:' ? 'wss' : 'ws'}://${location.host}/mqtt`, 'mqtt');
    this.socket.binaryType = 'arraybuffer';
    /** The reason code of the node. @type {Promise<number>} */
    this.connected = new Promise((resolve) => this.waiting.set(0, resolve));
    this.socket.onopen = () => {
      const flags = 2 | (user ? 128 : 0) | (password ? 64 : 0);
      this.send(packet(0x10, [...field('MQTT'), 5, flags, 0, 60, 0, ...field(id), ...(user ? field(user) : []), ...(password ? field(password) : [])]));
    };
    this.socket.onmessage = (event) => this.read(new Uint8Array(event.data));
    this.socket.onclose = () => this.close();
    this.alive = setInterval(() => this.send(packet(0xc0, [])), 30000);
  }

  /** @param {Uint8Array} bytes */
  send(bytes) {
    if (this.socket.readyState === WebSocket.OPEN) this.socket.send(/** @type {BufferSource} */ (bytes));
  }

  /** Sends what is answered, and waits for that. @param {(id: number[]) => Uint8Array} make @returns {Promise<number>} */
  ask(make) {
    const id = this.next;
    this.next = (id % 65535) + 1;
    this.send(make([id >> 8, id & 255]));
    return new Promise((resolve) => this.waiting.set(id, resolve));
  }

  /** @param {string} filter */
  subscribe(filter) {
    return this.ask((id) => packet(0x82, [...id, 0, ...field(filter), 1]));
  }

  /** @param {string} topic @param {string} payload @param {boolean} retain */
  publish(topic, payload, retain) {
    return this.ask((id) => packet(0x32 | Number(retain), [...field(topic), ...id, 0], utf8.encode(payload)));
  }

  close() {
    clearInterval(this.alive);
    this.send(packet(0xe0, []));
    this.socket.close();
    for (const resolve of this.waiting.values()) resolve(0x80);
    this.waiting.clear();
    this.ended(this.why);
    this.ended = () => {};
  }

  /** @param {Uint8Array} bytes */
  read(bytes) {
    const all = new Uint8Array(this.rest.length + bytes.length);
    all.set(this.rest);
    all.set(bytes, this.rest.length);
    let at = 0;
    while (at < all.length) {
      const found = number(all, at + 1);
      if (!found || found[1] + found[0] > all.length) break;
      this.take(all[at], all.subarray(found[1], found[1] + found[0]));
      at = found[1] + found[0];
    }
    this.rest = all.slice(at);
  }

  /** @param {number} first @param {Uint8Array} body */
  take(first, body) {
    const kind = first >> 4;
    const id = (body[0] << 8) | body[1];
    if (kind === 2) this.answer(0, body[1]);
    else if (kind === 4) this.answer(id, body[2] ?? 0);
    else if (kind === 9) this.answer(id, body[body.length - 1]);
    else if (kind === 14) this.why = refusal(body[0] ?? 0) || this.why;
    else if (kind === 3) {
      const qos = (first >> 1) & 3;
      const end = 2 + id; // of the topic, which has its length in front
      const after = end + (qos ? 2 : 0);
      const [properties, begin] = number(body, after) ?? [0, after];
      if (qos) this.send(packet(0x40, [body[end], body[end + 1]]));
      this.got({ topic: new TextDecoder().decode(body.subarray(2, end)), payload: body.slice(begin + properties), qos, retain: (first & 1) === 1 });
    }
  }

  /** @param {number} id @param {number} code */
  answer(id, code) {
    this.waiting.get(id)?.(code);
    this.waiting.delete(id);
  }
}
