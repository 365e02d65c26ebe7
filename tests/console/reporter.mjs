// Prints the results of node:test in the format of tests/run.

import { inspect } from 'node:util';

export default async function* report(events) {
  let passed = 0;
  let failed = 0;
  for await (const { type, data } of events) {
    if (type === 'test:fail') {
      failed += 1;
      yield `FAIL ${data.name}\n${inspect(data.details.error.cause ?? data.details.error, { depth: 0 })}\n`;
    } else if (type === 'test:pass' && data.skip) {
      yield `SKIP ${data.name.replaceAll(' ', '_')} ${data.skip}\n`;
    } else if (type === 'test:pass') {
      passed += 1;
      yield `ok ${data.name} (${(data.details.duration_ms / 1000).toFixed(1)} s)\n`;
    } else if (type === 'test:diagnostic' && /^(Error|Warning)/.test(data.message)) {
      yield `${data.message}\n`;
    }
  }
  yield `${passed} passed, ${failed} failed\n`;
}
