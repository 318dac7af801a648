// @ts-check
// The view Topics: what is and was published, and who receives it.
import { messages } from './messages.js';
import { OPERATORS, VIEWERS, withTabs } from './parts.js';
import { subscriptions } from './subscriptions.js';
import { tree } from './tree.js';

export const draw = withTabs('topics', 'Topics', {
  tree: ['Topic tree', OPERATORS, tree],
  messages: ['Stored messages', OPERATORS, messages],
  subscriptions: ['Subscriptions', VIEWERS, subscriptions],
});
