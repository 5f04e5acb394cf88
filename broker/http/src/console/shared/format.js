// Numbers, sizes and times as text. A value that is unknown is never shown as 0.

export const UNKNOWN = "unknown";
export const isKnown = (value) => value !== null && value !== undefined;
const known = (format) => (value) => (isKnown(value) ? format(value) : UNKNOWN);

const WHOLE = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

function scaled(number, units, base = 1000) {
  let unit = 0;
  for (; number >= base - 0.5 && unit < units.length - 1; unit += 1) number /= base;
  return `${SHORT.format(number)}${units[unit]}`;
}

export const count = known(WHOLE.format);
export const plural = (number, word) => `${count(number)} ${word}${number === 1 ? "" : "s"}`;
export const compact = known((number) => scaled(number, ["", "k", "M", "G", "T"]));
export const perSecond = known((number) => `${compact(number)}/s`);
export const bytes = known((number) => scaled(Math.round(number), [" B", " kB", " MB", " GB", " TB", " PB", " EB"]));
export const binaryBytes = (number) => scaled(number, [" B", " KiB", " MiB", " GiB", " TiB", " PiB", " EiB"], 1024);
export const byteRate = known((number) => `${bytes(number)}/s`);
export const millis = known((number) => scaled(number, [" ms", " s"]));

const TIME_UNITS = [[86_400, "d"], [3600, "h"], [60, "min"], [1, "s"]];

/** Shows seconds in their two largest units, as "2 h 5 min". */
export const duration = known((seconds) => {
  if (seconds < 10) return `${Number(seconds.toFixed(1))} s`;
  const whole = Math.round(seconds);
  const first = TIME_UNITS.findIndex(([size]) => whole >= size);
  const [[size, unit], [nextSize, nextUnit] = [1]] = TIME_UNITS.slice(first);
  const rest = Math.floor((whole % size) / nextSize);
  return `${count(Math.floor(whole / size))} ${unit}${rest > 0 ? ` ${rest} ${nextUnit}` : ""}`;
});

const pad = (number, width = 2) => String(number).padStart(width, "0");

/** Returns the day, the time of day and the milliseconds, in the browser's time zone. */
export function localParts(ms) {
  const date = new Date(ms);
  if (Number.isNaN(date.getTime())) return [String(ms), "", ""];
  return [
    `${date.getFullYear()}-${pad(date.getMonth() + 1)}-${pad(date.getDate())}`,
    [date.getHours(), date.getMinutes(), date.getSeconds()].map((part) => pad(part)).join(":"),
    `.${pad(date.getMilliseconds(), 3)}`,
  ];
}

export const dateTime = known((ms) => localParts(ms).slice(0, 2).join(" "));

/** Returns a time in RFC 3339, with the offset of the browser's time zone. */
export function zonedTime(ms) {
  const [day, time, fraction] = localParts(ms);
  const east = -new Date(ms).getTimezoneOffset();
  const zone = `${east < 0 ? "-" : "+"}${pad(Math.floor(Math.abs(east) / 60))}:${pad(Math.abs(east) % 60)}`;
  return `${day}T${time}${fraction === ".000" ? "" : fraction}${east === 0 ? "Z" : zone}`;
}

/**
 * Adds the browser's zone to a typed date or time of day. The console shows local times, but the broker takes a time
 * without a zone as UTC. Other text is returned for the broker to read or refuse.
 */
export function withZone(typed) {
  const text = typed.trim();
  const [, day, hour, rest] = text.match(/^@?(\d{4}-\d\d-\d\d)?[ T]*(?:(\d\d?)(:\d\d(?::\d\d(?:\.\d+)?)?))?$/i) ?? [];
  if (!day && !hour) return text;
  const wanted = day ?? localParts(Date.now())[0];
  const ms = new Date(`${wanted}T${pad(hour ?? 0)}${rest ?? ":00"}`).getTime();
  return localParts(ms)[0] === wanted ? zonedTime(ms) : text;
}

export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const sum = (numbers) => (numbers.every(isKnown) ? numbers.reduce((a, b) => a + b, 0) : null);
