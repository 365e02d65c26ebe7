// The differences between two lists of lines, by Myers's algorithm.

/** @typedef {{ before?: number, after?: number }} Pair A line's index in each list that has it. */

/** With more edits, all lines count as replaced. Memory grows with the square of this. */
const EDITS_MAX = 2000;

/**
 * @param {string[]} before
 * @param {string[]} after
 * @returns {Pair[]}
 */
export function diff(before, after) {
  /** @type {Int32Array[]} By edits, and by the removals among them: how many lines of `before` they cover. */
  const reach = [];
  /** @type {(edits: number, removals: number) => { removes: boolean, start: number }} */
  const lastEdit = (edits, removals) => {
    const [removing, adding] = [(reach[edits - 1]?.[removals - 1] ?? -1) + 1, reach[edits - 1]?.[removals] ?? 0];
    return { removes: removing > adding, start: Math.max(removing, adding) };
  };
  /** @type {(edits: number, removals: number) => Pair[]} */
  const trace = (edits, removals) => {
    const pairs = [];
    for (; edits >= 0; edits--) {
      const { removes, start } = lastEdit(edits, removals);
      const shift = edits - 2 * removals;
      for (let at = reach[edits][removals] - 1; at >= start; at--) pairs.push({ before: at, after: at + shift });
      if (edits) pairs.push(removes ? { before: start - 1 } : { after: start + shift - 1 });
      if (removes) removals--;
    }
    return pairs.reverse();
  };
  for (let edits = 0; edits <= EDITS_MAX; edits++) {
    reach.push(new Int32Array(edits + 1));
    for (let removals = 0; removals <= edits; removals++) {
      const shift = edits - 2 * removals;
      let at = lastEdit(edits, removals).start;
      while (at < before.length && before[at] === after[at + shift]) at++;
      reach[edits][removals] = at;
      if (at === before.length && at + shift === after.length) return trace(edits, removals);
    }
  }
  return [...before.map((_, at) => ({ before: at })), ...after.map((_, at) => ({ after: at }))];
}
