// Line icons on a grid of 24 by 24.

import { svg } from './dom.js';

const RING = 'M3 12a9 9 0 1 0 18 0a9 9 0 1 0-18 0';

/** @type {Record<string, string>} */
const PATHS = {
  check: `${RING}M8 12.5l3 3 5-6.5`,
  close: 'M6 6l12 12M18 6 6 18',
  cluster: 'M4 4h16v6H4zM4 14h16v6H4zM8 7h0M8 17h0',
  columns: 'M4 5h16v14H4zM9.5 5v14M14.5 5v14',
  copy: 'M9 9h11v11H9zM5 15H4V4h11v1',
  down: 'M12 5v14M6 13l6 6 6-6',
  download: 'M12 4v11M7 10l5 5 5-5M5 20h14',
  edit: 'M4 20l1-5L16 4l4 4L9 19zM13 7l4 4',
  error: `${RING}M12 8v5M12 16h0`,
  filter: 'M4 6h16M7 12h10M10 18h4',
  groups: 'M6 8a3 3 0 1 0 6 0a3 3 0 1 0-6 0M3 20a6 6 0 0 1 12 0M16 5a3 3 0 0 1 0 6M18 15q3 1 3 5',
  inbox: 'M3 13l3-8h12l3 8v6H3zM3 13h5l1 2h6l1-2h5',
  info: `${RING}M12 11v5M12 8h0`,
  latency: 'M3 13h4l3-8 4 14 3-6h4',
  left: 'M14 6l-6 6 6 6',
  lock: 'M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3',
  logout: 'M10 4H5v16h5M10 12h10M16 8l4 4-4 4',
  menu: 'M4 6h16M4 12h16M4 18h16',
  play: 'M7 5l12 7-12 7z',
  plus: 'M12 5v14M5 12h14',
  refresh: 'M20 14a8 8 0 1 1-1-6M20 3v6h-6',
  right: 'M10 6l6 6-6 6',
  schemas: 'M9 4Q6 4 6 7v2q0 3-3 3 3 0 3 3v2q0 3 3 3M15 4q3 0 3 3v2q0 3 3 3-3 0-3 3v2q0 3-3 3',
  search: 'M4 11a7 7 0 1 0 14 0a7 7 0 1 0-14 0M16 16l4 4',
  security: 'M12 3l8 3v5q0 7-8 10-8-3-8-10V6z',
  theme: `${RING}M12 3v18M12 9l4-4M12 14l7-7M12 19l8-8`,
  top: 'M4 6h16M4 12h10M4 18h5',
  topics: 'M3 8l9-4 9 4-9 4zM3 12l9 4 9-4M3 16l9 4 9-4',
  transactions: 'M4 8h15M15 4l4 4-4 4M20 16H5M9 12l-4 4 4 4',
  trash: 'M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13',
  user: 'M8 8a4 4 0 1 0 8 0a4 4 0 1 0-8 0M5 21a7 6 0 0 1 14 0',
  warning: 'M12 4l9 16H3zM12 10v4M12 17h0',
};

/** @param {string} name */
export function icon(name) {
  if (!PATHS[name]) throw new TypeError(`there is no icon ${name}`);
  return svg('svg', { class: 'icon', viewBox: '0 0 24 24', 'aria-hidden': true }, svg('path', { d: PATHS[name] }));
}
