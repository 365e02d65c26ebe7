// The names and colours that the heatmap and its explanation share.

import { format, h } from '../../ui.js';

/** @type {Record<string, string>} */
const EVENTS = {
  budget_waits: 'memory wait',
  isr_expansions: 'ISR expansion',
  isr_shrinks: 'ISR shrink',
  leaderships_taken: 'leader change',
  major_faults: 'major page fault',
  raft_leader_changes: 'observed controller change',
  raft_snapshots: 'metadata snapshot',
};

const STAGES = ['socket', 'receive', 'queue', 'forward', 'append', 'drive', 'log', 'sync', 'replicate', 'read', 'work', 'answer', 'send', 'notice'];

/** @type {(a: string, b: string) => number} */
export const inPipelineOrder = (a, b) => STAGES.indexOf(a) - STAGES.indexOf(b);

/** @param {number | null} us */
export const micros = (us) => format.duration(us === null ? null : us / 1000);

/**
 * @param {number} from Seconds since the epoch.
 * @param {number} to
 */
export const timeRange = (from, to) => `${format.clock(from * 1000)} to ${format.clock(to * 1000)}`;

/** @param {string} stage */
export const stageStyle = (stage) => ({ background: `var(--stage-${stage}, var(--muted))` });

/** @param {string} stage */
export const stageLabel = (stage) => h('span', { class: 'swatch' }, h('i', { style: stageStyle(stage) }), stage);

/** @param {Record<string, number>} events */
export const eventLabels = (events) => Object.entries(events).map(([name, count]) => format.count(count, EVENTS[name] ?? name));
