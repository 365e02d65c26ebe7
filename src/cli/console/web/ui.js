// Everything that a page uses. A page is a module in pages/ that exports its routes, and is listed in main.js:
//
//   /** @type {import('../ui.js').Routes} */
//   export const routes = {
//     '/topics/:topic': (view) => page(
//       { title: view.params.topic, crumbs: [link('Topics', ['topics'])] },
//       view.live(() => view.get('topic', view.params), (topic) => stats(stat('Size', format.bytes(topic.bytes)))),
//     ),
//   };

/** @typedef {import('./dom.js').Child} Child */
/** @typedef {import('./table.js').Column} Column */
/** @typedef {import('./widgets.js').Tone} Tone */
/** @typedef {import('./view.js').View} View */
/** @typedef {Record<string, (view: View) => Child>} Routes */

export { ApiError, change, get, session } from './api.js';
export * from './dom.js';
export * as format from './format.js';
export * from './forms.js';
export { icon } from './icons.js';
export * from './table.js';
export { href, navigate } from './view.js';
export * from './widgets.js';
