// unenv's `node:url`, whose `domainToASCII` does not convert the letter case.
import url from "unenv/node/url";

export default { ...url, domainToASCII: (domain: string): string => URL.parse(`http://${domain}`)?.hostname ?? "" };
