// @ts-check
// The view Topics: what is published, and who receives it.
import { OPERATORS, VIEWERS, withTabs } from './parts.js';
import { subscriptions } from './subscriptions.js';
import { tree } from './tree.js';

export const draw = withTabs('topics', 'Topics', {
  tree: ['Topic tree', OPERATORS, tree],
  subscriptions: ['Subscriptions', VIEWERS, subscriptions],
});
