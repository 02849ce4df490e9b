// The engine ignores locales in `localeCompare` and in the conversion of letter case. These functions give the result of Node.js, or throw.
import { define } from "../runtime/hooks.ts";

/** The order of Unicode's default collation, without regard to accents and case. */
const ORDER = "\t\n\v\f\r _-,;:!?.'\"()[]{}@*/\\&#%`^+<=>|~$0123456789abcdefghijklmnopqrstuvwxyz";
/** The letters with each accent, in the order of the accents. The plain letter follows each. */
const ACCENTS = [
  "áaćcéeíiĺlńnóoŕrśsúuýyźz",
  "àaèeìiòoùu",
  "ăaĕeğgĭiŏoŭu",
  "âaĉcêeĝgĥhîiĵjôoŝsûuŵwŷy",
  "čcďděeľlňnřršsťtžz",
  "åaůu",
  "äaëeïiöoüuÿy",
  "őoűu",
  "ãaĩiñnõoũu",
  "ċcėeġgżz",
  "øo",
  "çcģgķkļlņnŗrşsţt",
  "ąaęeįiųu",
  "āaēeīiōoūu",
  "đdħhłl",
];

/** The ranks of each known sign: that of its plain form, of its accent, and of its case. */
const RANKS = new Map<string, number[]>();
function addRanks(sign: string, plain: string, accent: number): void {
  RANKS.set(sign.toUpperCase(), [ORDER.indexOf(plain), accent, 1]).set(sign, [ORDER.indexOf(plain), accent, 0]);
}
for (const sign of ORDER) addRanks(sign, sign, 0);
for (const [accent, pairs] of ACCENTS.entries())
  for (let at = 0; at < pairs.length; at += 2) addRanks(pairs[at], pairs[at + 1], accent + 1);

function ranksOf(sign: string): number[] {
  const ranks = RANKS.get(sign);
  if (!ranks)
    throw new RangeError("localeCompare knows only ASCII and Latin letters with accents: sort in the database instead");
  return ranks;
}

/** Accents decide only between texts with the same letters, and the case only between texts with the same accents. */
function compare(own: string, other: string): number {
  let [byAccent, byCase] = [0, 0];
  for (let at = 0; at < Math.max(own.length, other.length); at++) {
    if (own[at] === other[at]) continue;

    const [ranks, others] = [own, other].map((text) => (at < text.length ? ranksOf(text[at]) : [-1]));
    if (ranks[0] !== others[0]) return Math.sign(ranks[0] - others[0]);
    byAccent ||= ranks[1] - others[1];
    byCase ||= ranks[2] - others[2];
  }
  return Math.sign(byAccent || byCase);
}

define(String.prototype, "localeCompare", function (this: string, other: string, locales = "en", options?: unknown) {
  if (options !== undefined || !/^en(-[A-Z]{2})?$/.test(`${locales}`))
    throw new RangeError("localeCompare supports only English, and no options: sort in the database instead");
  return compare(`${this}`, `${other}`);
});

for (const name of ["LowerCase", "UpperCase"] as const) {
  define(String.prototype, `toLocale${name}`, function (this: string, locales: unknown = "en") {
    // Only these languages have their own rules.
    if (/^(az|el|hy|lt|tr)\b/i.test(`${locales}`))
      throw new RangeError(`toLocale${name} lacks the rules of ${locales}`);
    return `${this}`[`to${name}`]();
  });
}
