// Formatting JSON. Only white space changes: parsing and serializing would round large numbers and drop duplicate keys.

const jsonTokens = /"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^ \t\r\n"{}[\],:]+/g;
/** Deeper values stay as they are: their indentation would grow quadratically. */
const formattedDepth = 32;

/** Why a text isn't JSON; null if it is. Like the server, this accepts a byte order mark. */
export function jsonError(text) {
  try {
    JSON.parse(text.replace(/^\ufeff/, ''));
    return null;
  } catch (error) {
    return error.message;
  }
}

/** Whether a text is a JSON object or array. */
export const isJSONDocument = (text) => /^\s*[{[]/.test(text) && jsonError(text) === null;

function tokensOf(text) {
  return text.match(jsonTokens).map((token) => (/^[{[]/.test(token) ? token.replace(/\s/g, '') : token));
}

/** Valid JSON without white space. */
export const compactJSON = (text) => tokensOf(text).join('');

/** A JSON object or array with one member per line. Any other text is returned unchanged. */
export function formatJSON(text) {
  if (!isJSONDocument(text)) return text;
  let depth = 0;
  let result = '';
  const newLine = () => `\n${'  '.repeat(depth)}`;
  for (const token of tokensOf(text)) {
    if (token === '{' || token === '[') {
      depth += 1;
      if (depth > formattedDepth) return text;
      result += token + newLine();
    } else if (token === '}' || token === ']') {
      depth -= 1;
      result += newLine() + token;
    } else {
      result += token === ',' ? token + newLine() : token === ':' ? ': ' : token;
    }
  }
  return result;
}

/** Parses a response that embeds stored JSON. Where the browser can, numbers keep their digits when stringified. */
export function parseExactly(text) {
  return JSON.parse(text, (_, value, context) => {
    const isRounded = typeof value === 'number' && JSON.rawJSON && context.source !== String(value);
    return isRounded ? JSON.rawJSON(context.source) : value;
  });
}
