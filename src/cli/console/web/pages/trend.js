// The direction of a group's lag. Lag rises between commits, so a change is compared with that swing, and never with
// the size of the lag: a large backlog would hide any growth.

/** Fewer samples can all lie between two commits. */
const SAMPLES_MIN = 4;
/** In a steady swing, the lows and the highs drift by at most this share of its height. */
const DRIFT_SHARE = 0.25;
/** The timing of the samples moves the lows by about this share. */
const NOISE_SHARE = 0.02;

/**
 * The largest increase from one sample to a later one.
 * @param {number[]} lags
 */
const rise = (lags) => Math.max(...lags.map((lag, index) => lag - Math.min(...lags.slice(0, index + 1))));

/** @param {number[]} lags */
const isRising = (lags) => lags.length >= SAMPLES_MIN && lags[lags.length - 1] - lags[0] > 2 * rise(lags.toReversed());

/**
 * One drop is no trend: an offset reset causes it too.
 * @param {number[]} lags
 */
const isFalling = (lags) => isRising(lags.toReversed()) && lags.filter((lag, index) => lag < lags[index - 1]).length > 1;

/**
 * Whether the lag just after the commits grows from each third of the samples to the next.
 * @param {number[]} lags
 */
function lowsRise(lags) {
  const size = Math.floor(lags.length / 3);
  const [first, second, third] = [3, 2, 1].map((parts) => Math.min(...lags.slice(-parts * size).slice(0, size)));
  return size >= SAMPLES_MIN && Math.min(second - first, third - second) > NOISE_SHARE * rise(lags);
}

/**
 * @param {(number | null)[]} samples The oldest first. Null if the lag was unknown.
 * @returns {'rising' | 'falling' | 'steady' | 'varying' | null} Null until there are enough samples.
 */
export function direction(samples) {
  const lags = samples.slice(samples.lastIndexOf(null) + 1).map(Number);
  if (lags.length < SAMPLES_MIN) return null;
  const half = Math.ceil(lags.length / 2);
  const [early, late] = [lags.slice(0, half), lags.slice(-half)];
  if (isRising(late)) return 'rising';
  if (isFalling(late)) return 'falling';
  if (isRising(lags) || lowsRise(lags)) return 'rising';
  if (isFalling(lags) || lowsRise(lags.toReversed())) return 'falling';
  const height = Math.max(...lags) - Math.min(...lags);
  const swings = [early, late].every((part) => Math.min(rise(part), rise(part.toReversed())) >= height / 2);
  const stays = [Math.min, Math.max].every((edge) => Math.abs(edge(...late) - edge(...early)) <= DRIFT_SHARE * height);
  return swings && stays ? 'steady' : 'varying';
}

/**
 * When a falling lag will be gone, at its rate in the later half of the samples.
 * @param {(number | null)[]} samples The oldest first. Null if the lag was unknown.
 * @param {number[]} times Of the samples, in ms.
 * @returns {number | null} The ms from the last sample. Null unless the lag is falling.
 */
export function catchUpMs(samples, times) {
  if (direction(samples) !== 'falling') return null;
  const last = samples.length - 1;
  const first = Math.floor((samples.lastIndexOf(null) + 1 + last) / 2);
  const [lag, gained] = [Number(samples[last]), Number(samples[first]) - Number(samples[last])];
  return lag > 0 && gained > 0 ? (lag / gained) * (times[last] - times[first]) : null;
}
