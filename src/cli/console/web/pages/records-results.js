// The rows of one search or live tail, with its progress and gaps.

import { forConsole } from '../advice.js';
import {
  ApiError, badge, button, describe, empty, failure, fill, format, get, h, loading, meter, notice, table, tableRow,
} from '../ui.js';
import { fieldColumns } from './records-columns.js';
import { openRecord, preview } from './records-detail.js';

/** @typedef {import('../ui.js').View} View */

const TAIL_ROWS_MAX = 1000;
const TAIL_POLL_MS = 1000;
const GAPS_SHOWN_MAX = 100;

/** @param {{ partition: number, first: string | null, last: string | null, cause: string }} gap */
function describeGap({ partition, first, last, cause }) {
  const range = first === last ? `offset ${first}` : `offsets ${first} to ${last ?? 'the end'}`;
  return `Partition ${partition}${first === null ? '' : `, ${range}`}: ${forConsole(cause)}`;
}

/**
 * @param {View} view
 * @returns {import('../table.js').TableOptions}
 */
function layout(view) {
  /** @param {any} row */
  const onrow = (row) => openRecord(view, row);
  /** @param {any} row */
  const opener = (row) => h('button', { onclick: () => onrow(row), title: 'Show the record' }, row.offset);
  const fields = fieldColumns(view);
  return {
    label: 'Records',
    onrow,
    columns: [
      { title: 'Local time', optional: true, class: 'record-time', cell: (row) => format.time(row.timestamp_ms) },
      { title: 'Partition', optional: true, numeric: true, cell: (row) => row.partition },
      { title: 'Offset', numeric: true, cell: opener },
      { title: 'Key', class: 'record-key', cell: (row) => preview(row.key, view.query) },
      ...fields,
      { title: 'Value', optional: fields.length > 0, class: 'record-value', cell: (row) => preview(row.value, view.query) },
      { title: 'Size', optional: true, numeric: true, class: 'muted', cell: (row) => format.bytes(row.value?.size) },
    ],
  };
}

export class Results {
  /** @type {any[]} */
  records = [];
  notices = h('div', { class: 'stack' });
  list = h('div', { class: 'stack records' }, loading());
  footer = h('div', { class: 'row record-more' });
  #closed = new AbortController();
  /** @type {Set<string>} The gaps of all pages so far. */
  #gaps = new Set();
  #hasMoreGaps = false;
  #shownNotices = '';
  /** @type {string | null} */
  #cursor = null;
  /** The sums of all pages so far. */
  #totals = { examined: 0, not_json: 0, elapsed_ms: 0 };
  /** The rows that were removed because their records were deleted. */
  #deleted = 0;
  #isRecreated = false;
  /** Draws the status again after rows were removed. */
  #summarize = () => {};
  /** Why the rows are not the whole result. Empty if they are. */
  omission = '';

  /**
   * @param {View} view
   * @param {object} parameters
   * @param {boolean} isFiltered
   * @param {HTMLElement} status Receives the progress and the summary.
   */
  constructor(view, parameters, isFiltered, status) {
    this.view = view;
    this.scope = view.until(this.#closed.signal);
    this.layout = layout(view);
    this.parameters = parameters;
    this.isFiltered = isFiltered;
    this.status = status;
  }

  close() {
    this.#closed.abort();
  }

  /** Shows the same records with the columns of the URL. */
  updateColumns() {
    this.layout = layout(this.view);
    if (this.records.length) fill(this.list, table(this.layout, this.records));
  }

  /** Loads the next page. */
  async search() {
    const { signal } = this.scope;
    /** @type {Set<object>} The rows of this page. */
    const page = new Set();
    this.omission = 'The search is still running.';
    this.#summarize = () => {};
    // Never aborted: cancelling the search needs the id in its response.
    const started = get('records/search', { ...this.parameters, cursor: this.#cursor, has_matches: this.records.length > 0 });
    // If this fails, the server ends the search once it is no longer polled.
    const cancel = () => started.then(({ id }) => get('records/cancel', { id })).catch(() => {});
    signal.addEventListener('abort', cancel);
    const progress = h('span', { class: 'row muted' }, 'Reading…');
    fill(this.status, button('Stop', cancel), progress);
    try {
      let state = await started;
      while (!signal.aborted) {
        for (const row of state.records) page.add(row);
        this.#add(state.records, 'append');
        this.#report(state);
        if (state.status !== 'running') return this.#finish(state);
        fill(progress, meter(state.done / state.total, 'Progress'),
          `${format.compact(state.done)} of ${format.compact(state.total)} offsets · ${format.bytes(state.bytes_read)} read`);
        state = await this.scope.get('records/poll', { id: state.id, have: page.size });
      }
    } catch (error) {
      if (signal.aborted) return;
      cancel();
      // A retry repeats the whole page.
      this.#remove((row) => page.has(row));
      if (!this.records.length) fill(this.list);
      this.omission = 'The search has failed.';
      fill(this.status, badge('Failed', 'bad'));
      fill(this.footer, failure(error, error instanceof ApiError && error.isTransient ? () => this.search() : undefined));
    } finally {
      signal.removeEventListener('abort', cancel);
    }
  }

  /** @param {any} state */
  #finish(state) {
    this.#cursor = state.cursor;
    const isComplete = state.status === 'complete' && !this.#gaps.size;
    const isDoubtful = state.warnings.length > 0;
    let outcome;
    if (isComplete && !isDoubtful) [outcome, this.omission] = [badge('Complete', 'ok'), ''];
    else if (isComplete) [outcome, this.omission] = [badge('May be incomplete', 'warn'), 'The search may have missed records.'];
    else if (state.status === 'cancelled') [outcome, this.omission] = [badge('Stopped', 'warn'), 'The search was stopped.'];
    else if (this.#gaps.size) [outcome, this.omission] = [badge('Incomplete', 'warn'), 'Some offsets were not examined.'];
    else [outcome, this.omission] = [badge('More available'), 'More records are available. Load them first to include them.'];
    const totals = this.#totals;
    totals.examined += Number(state.examined);
    totals.not_json += Number(state.not_json);
    totals.elapsed_ms += Number(state.elapsed_ms);
    const effort = [`${format.count(totals.examined, 'offset')} in ${format.duration(totals.elapsed_ms)}`];
    if (totals.not_json > 0) effort.push(`${format.count(totals.not_json, 'value is', 'values are')} not JSON`);
    this.#summarize = () => fill(this.status, h('strong', { role: 'status' }, format.count(this.records.length, 'record')), outcome,
      this.isFiltered && h('span', { class: 'muted small' }, effort.join(' · ')), this.#deletedNote());
    this.#summarize();
    fill(this.footer, state.cursor && button(state.status === 'count' ? 'Load more' : 'Continue', () => this.search()));
    if (this.records.length) return;
    if (!isComplete) fill(this.list, empty('Nothing found so far', 'Part of the topic was not searched.', { icon: 'search' }));
    else if (isDoubtful) fill(this.list, empty('Nothing found', 'See the warning above.', { icon: 'search' }));
    else if (this.isFiltered) fill(this.list, empty('No record matches', 'The whole range was searched.', { icon: 'search' }));
    else fill(this.list, empty('This topic has no records', 'Start the live tail to see them arrive.'));
  }

  /** Follows the end of the topic. */
  tail() {
    let skipped = 0;
    let dropped = 0;
    let isPaused = false;
    let isInterrupted = false;
    /** @type {string | undefined} */
    let topicId;
    this.omission = 'A live tail lists only the newest records.';
    const summary = h('span', { class: 'row' });
    const control = button('Pause', () => {
      isPaused = !isPaused;
      fill(control, isPaused ? 'Resume' : 'Pause');
      this.#summarize();
    });
    this.#summarize = () => {
      if (isInterrupted) return fill(summary, badge('Interrupted', 'bad'));
      if (!this.records.length) fill(this.list, empty('Waiting for records', 'New records appear here as they arrive.'));
      fill(summary,
        h('strong', null, format.count(this.records.length, 'record')),
        isPaused ? badge('Paused') : badge('Live', 'ok'),
        skipped > 0 && badge(`${format.count(skipped, 'offset')} skipped to keep up`, 'warn'),
        dropped > 0 && h('span', { class: 'muted small' }, `${format.count(dropped, 'older row')} removed`),
        this.#deletedNote());
    };
    fill(this.status, control, summary);
    const load = async () => !isPaused && this.scope.get('records/tail', { ...this.parameters, cursor: this.#cursor });
    this.scope.poll(load, (state) => {
      isInterrupted = false;
      if (!state || isPaused) return;
      if (topicId && topicId !== state.topic_id) {
        this.#remove(() => true);
        this.#gaps.clear();
        [skipped, dropped, this.#deleted, this.#hasMoreGaps, this.#isRecreated] = [0, 0, 0, false, true];
      }
      topicId = state.topic_id;
      this.#cursor = state.cursor;
      this.#add(state.records, 'prepend');
      this.#report(state);
      skipped += Number(state.skipped);
      dropped += this.#remove((_, index) => index >= TAIL_ROWS_MAX);
      this.#summarize();
    }, (error) => {
      isInterrupted = true;
      this.#summarize();
      this.#report({ gaps: [], gap_count: 0 }, this.records.length ? /** @type {Error} */ (error).message : undefined);
      if (!this.records.length) fill(this.list, failure(error));
    }, TAIL_POLL_MS);
  }

  /**
   * Removes the rows whose records are deleted, by a user, by retention or with their topic.
   * @param {() => void} onempty Called when that leaves no rows.
   */
  watchDeletions(onempty) {
    const load = async () => {
      // A response is older than the rows that arrive during its request.
      const rows = this.records;
      if (!rows.length) return [];
      const partitions = [...new Set(rows.map((row) => row.partition))];
      try {
        const { topic_id, starts } = await this.scope.get('records/starts', { topic: this.view.params.topic, partitions: partitions.join(',') });
        return rows.filter((row) => row.topic_id !== topic_id || BigInt(row.offset) < BigInt(starts[row.partition] ?? 0));
      } catch (error) {
        if (error instanceof ApiError && error.status === 404) return rows;
        throw error;
      }
    };
    this.scope.poll(load, (rows) => {
      const deleted = new Set(rows);
      const count = this.#remove((row) => deleted.has(row));
      if (!count) return;
      this.#deleted += count;
      this.#summarize();
      if (!this.records.length) onempty();
    // During an outage the rows stay.
    }, describe);
  }

  #deletedNote() {
    return this.#deleted > 0 && h('span', { class: 'muted small' }, `${format.count(this.#deleted, 'deleted record')} removed`);
  }

  /**
   * Existing rows stay in place, with their focus and selection.
   * @param {any[]} rows
   * @param {'append' | 'prepend'} where
   */
  #add(rows, where) {
    if (!rows.length) return;
    this.records = where === 'append' ? [...this.records, ...rows] : [...rows, ...this.records];
    const body = this.list.querySelector('tbody');
    if (body) body[where](...rows.map((row) => tableRow(this.layout, row)));
    else fill(this.list, table(this.layout, rows));
  }

  /**
   * Returns the number of rows removed.
   * @param {(row: any, index: number) => boolean} isRemoved
   */
  #remove(isRemoved) {
    const elements = this.list.querySelectorAll('tbody tr');
    const removed = this.records.map(isRemoved);
    elements.forEach((element, index) => removed[index] && element.remove());
    this.records = this.records.filter((_, index) => !removed[index]);
    return removed.length - this.records.length;
  }

  /**
   * @param {{ gaps: any[], gap_count: string | number, warnings?: string[] }} state
   * @param {string} [error]
   */
  #report({ gaps, gap_count: total, warnings = [] }, error) {
    for (const gap of gaps.map(describeGap)) {
      if (this.#gaps.size < GAPS_SHOWN_MAX) this.#gaps.add(gap);
      this.#hasMoreGaps ||= !this.#gaps.has(gap) || Number(total) > gaps.length;
    }
    const lines = [...this.#gaps, ...(this.#hasMoreGaps ? ['More ranges are not listed.'] : [])];
    const shown = `${lines.length} ${error} ${warnings} ${this.#isRecreated}`;
    if (shown === this.#shownNotices) return;
    this.#shownNotices = shown;
    const items = h('ul', { class: 'scroll' }, lines.map((line) => h('li', null, line)));
    fill(this.notices,
      error && notice('bad', format.sentence(error)),
      this.#isRecreated && notice('info', 'The topic was deleted and created again', 'The tail follows the new topic from its first record.'),
      warnings.map((warning) => notice('warn', 'This search may have missed records', format.sentence(warning))),
      lines.length > 0 && notice('warn', 'Some offsets were not examined', items));
  }
}
