// The differences between two texts, by the longest common subsequence of their lines.

/** The most cells of the table. Beyond that, the middle of the texts counts as replaced. */
const CELLS_MAX = 4_000_000;

const marked = (change, lines) => lines.map((line) => [change, line]);

function compared(old, now) {
  if (old.length * now.length > CELLS_MAX) return [...marked("removed", old), ...marked("added", now)];
  // common[i][j] is the length of the longest common subsequence of old[i..] and now[j..].
  const common = Array.from({ length: old.length + 1 }, () => new Uint16Array(now.length + 1));
  for (let i = old.length - 1; i >= 0; i -= 1) {
    for (let j = now.length - 1; j >= 0; j -= 1) {
      common[i][j] = old[i] === now[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }
  const lines = [];
  let [i, j] = [0, 0];
  while (i < old.length && j < now.length) {
    const change = old[i] === now[j] ? "same" : common[i + 1][j] >= common[i][j + 1] ? "removed" : "added";
    lines.push([change, change === "added" ? now[j] : old[i]]);
    if (change !== "added") i += 1;
    if (change !== "removed") j += 1;
  }
  return [...lines, ...marked("removed", old.slice(i)), ...marked("added", now.slice(j))];
}

/** Returns the lines of both texts as [change, line], where the change is "same", "removed" or "added". */
export function differences(old, now) {
  const shorter = Math.min(old.length, now.length);
  let [head, tail] = [0, 0];
  while (head < shorter && old[head] === now[head]) head += 1;
  while (head + tail < shorter && old.at(-1 - tail) === now.at(-1 - tail)) tail += 1;
  const middle = (lines) => lines.slice(head, lines.length - tail);
  return [
    ...marked("same", now.slice(0, head)), ...compared(middle(old), middle(now)),
    ...marked("same", now.slice(now.length - tail)),
  ];
}
