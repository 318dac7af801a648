// @ts-check
// Reads stored messages from the broker's message histories. It draws nothing.
import { get } from './api.js';
import { exactIntegers } from './json.js';
import { decodeMessage } from './payload.js';
import { matches } from './topic-filter.js';
import { MAX_VALUES } from './tree-model.js';

/** @typedef {import('./payload.js').Decoded} Decoded */
/** @typedef {{name: string, node: string | null, topics: string[], complete_since: string | null, resumed_at: string | null}} Coverage */
/** @typedef {Coverage & {keep_seconds: number, max_bytes: number, messages: number, bytes: number}} History */

/** A click on a rare topic must not search a whole large history. */
const MAX_REQUESTS = 20;
/** A message can be sampled before it is stored, so one read after it is not enough. */
const READS_PER_MESSAGE = 3;

/** @returns {Promise<History[]>} */
export const listHistories = async () => (await get('/message_histories')).data;

/**
 * The broker searches for a limited time, so a page can be empty although `next` is set.
 * @param {Record<string, string | number | undefined>} query
 * @returns {Promise<{messages: Decoded[], next: string | null, remaining: number, unreadable: number, histories: Coverage[]}>}
 */
export async function readPage(query) {
  const { data, ...rest } = await get('/message_history', query, exactIntegers);
  return { ...rest, messages: data.map(decodeMessage) };
}

/** The newest stored messages of one topic. */
export class TopicHistory {
  /** @param {string} topic */
  constructor(topic) {
    this.topic = topic;
    /** Null until the broker has answered. @type {boolean | null} */
    this.isRecorded = null;
    /** The oldest first. @type {Decoded[]} */
    this.messages = [];
    /** Whether a search has ended at `MAX_REQUESTS`. */
    this.hasGivenUp = false;
    /** @type {Error | null} */
    this.error = null;
    /** @type {Decoded | null} */
    this.lastSampled = null;
    this.readsLeft = 1;
    this.isReading = false;
  }

  /** Reads only while the topic gets messages. @param {Decoded | null} sampled the last message that the tree has seen */
  async refresh(sampled) {
    if (this.lastSampled && sampled !== this.lastSampled) this.readsLeft = READS_PER_MESSAGE;
    this.lastSampled = sampled;
    if (this.isReading || this.readsLeft === 0 || this.isRecorded === false) return;
    this.isReading = true;
    this.readsLeft -= 1;
    this.error = await this.read().then(() => null, (error) => error);
    this.isReading = false;
  }

  async read() {
    this.isRecorded ??= (await listHistories()).some(({ topics }) => topics.some((filter) => matches(filter, this.topic)));
    if (!this.isRecorded) return;
    // Messages have no id, so those of the newest known millisecond are read again.
    const from = this.messages.at(-1)?.at ?? 0;
    const query = { topic: this.topic, since: from ? new Date(from).toISOString() : undefined };
    /** @type {Decoded[]} */
    const found = [];
    /** @type {string | null} */
    let cursor = '';
    for (let requests = 0; cursor !== null && found.length < MAX_VALUES && requests < MAX_REQUESTS; requests += 1) {
      const page = await readPage({ ...query, cursor, limit: MAX_VALUES - found.length });
      found.push(...page.messages);
      cursor = page.next;
    }
    this.hasGivenUp ||= cursor !== null && found.length < MAX_VALUES;
    // An unfinished search would leave a gap after the known messages.
    const older = cursor === null ? this.messages.filter(({ at }) => at < from) : [];
    this.messages = [...older, ...found.reverse()].slice(-MAX_VALUES);
  }
}
