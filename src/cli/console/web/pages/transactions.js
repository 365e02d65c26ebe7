// Transactions, as their coordinators and as a topic's partitions see them.

import { card, change, changeButton, empty, format, formDialog, h, link, page, pagedTable } from '../ui.js';
import { choice, detail, incomplete, partitionList, tag } from './common.js';

/** @typedef {import('../ui.js').View} View */

/** A topic's tab sends requests for every partition. */
const TOPIC_POLL_MS = 10_000;

const none = () => empty('No open transactions', 'An open transaction holds back consumers that read only committed records.', { icon: 'transactions' });

/**
 * @param {string} route
 * @param {object} transaction
 * @param {string} consequence
 */
function abortButton(route, transaction, consequence) {
  const onsubmit = () => change(route, transaction).then(() => 'Aborted the transaction');
  const confirm = () => formDialog({ title: 'Abort transaction', submit: 'Abort', danger: true, onsubmit }, h('p', null, consequence));
  return changeButton('Abort', confirm, { kind: 'danger' });
}

/** @param {View} view */
function listPage(view) {
  return page({ title: 'Transactions', subtitle: 'The oldest open transaction comes first.' }, card({}, pagedTable(view, {
    label: 'Transactions',
    filter: 'Filter transactional ids',
    controls: choice(view, 'show', [['', 'Open'], ['all', 'All']]),
    load: (range) => view.get('transactions/list', { all: view.query.show === 'all', ...range }),
    above: incomplete,
    empty: none(),
    columns: [
      { title: 'Transactional id', sort: 'transactional_id', cell: (row) => [row.transactional_id, detail(`Producer ${row.producer_id}`)] },
      { title: 'State', sort: 'state', optional: true, cell: (row) => tag(row.state, row.open_ms === null ? 'neutral' : 'info') },
      { title: 'Open for', sort: 'open_ms', numeric: true, cell: (row) => format.duration(row.open_ms) },
      { title: 'Timeout', sort: 'timeout_ms', numeric: true, optional: true, cell: (row) => format.duration(row.timeout_ms) },
      { title: 'Partitions', optional: true, cell: (row) => partitionList(row.partitions ?? []) },
      {
        title: '',
        cell: (row) => row.state === 'Ongoing' && abortButton('transactions/abort', row,
          `This discards the uncommitted records of ${row.transactional_id} and fences its producer, which must restart.`),
      },
    ],
  })));
}

/** @param {any} transaction */
function owner({ transactional_id: id, hanging }) {
  if (id !== null) return link(id, ['transactions'], { filter: id });
  return hanging ? tag('hanging', 'bad') : tag('importing');
}

/** @param {View} view */
export function topicTransactions(view) {
  const subtitle = 'A transaction hangs if it is open in a partition but at no coordinator.';
  return card({ title: 'Open transactions', subtitle }, pagedTable(view, {
    label: 'Transactions',
    load: (range) => view.get('transactions/of-topic', { ...view.params, ...range }),
    everyMs: TOPIC_POLL_MS,
    empty: none(),
    columns: [
      { title: 'Partition', sort: 'partition', cell: (row) => row.partition },
      { title: 'Transactional id', cell: owner },
      { title: 'Producer', numeric: true, optional: true, cell: (row) => row.producer_id },
      { title: 'First offset', sort: 'first_offset', numeric: true, cell: (row) => format.number(row.first_offset) },
      {
        title: '',
        cell: (row) => row.hanging && abortButton('transactions/abort-hanging', row,
          `This discards the records of producer ${row.producer_id} in partition ${row.partition} from offset ${row.first_offset}.`),
      },
    ],
  }));
}

/** @type {import('../ui.js').Routes} */
export const routes = { '/transactions': listPage };
