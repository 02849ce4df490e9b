// Reads the project's own code in a bundle: which declaration a name means, and which function or object an expression gives.
//
// The bundle has no TypeScript, and its modules share one scope. A value is represented by the node that creates it. What a package
// creates is unknown, and is `undefined` here.
import { relative } from "node:path";
import { parse } from "acorn";
import { SDK } from "./project.js";

/** @typedef {any} Node A node of acorn, with its `parent`. */
/** @typedef {{ id: Node, sources: (() => Node)[] }} Variable */

/** The methods that return an element of an array or of a map. */
const ELEMENT_METHODS = ["at", "find", "findLast", "get"];

/** @type {(node: Node) => boolean} */
export const isFunction = (node) => /Function/.test(node?.type);

/** @type {(node: Node) => boolean} */
export const isClass = (node) => /^Class(Declaration|Expression)/.test(node?.type);

/**
 * The name of a property or of a member, unless it is computed at run time.
 * @type {(node: Node) => string | undefined}
 */
export function keyOf({ computed, key, property }) {
  const { name, value } = key ?? property ?? {};
  return computed ? value?.toString() : (name ?? value?.toString());
}

/** @type {(node: Node, isWanted: (node: Node) => boolean) => Node} */
export function above(node, isWanted) {
  do node = node.parent;
  while (node && !isWanted(node));
  return node;
}

/** @type {(value: Node) => Node} */
const elementOf = (value) => value && { type: "Element", of: value.of ?? value };

/**
 * Replaces the code of packages with spaces, so that all positions stay and the parser has little to do.
 * @type {(bundle: import("./gaps.js").Bundle) => string}
 */
function ownCode({ code, output }) {
  const notOwn = /node_modules\/|^build\/\.cache\/|^\(|^[\w-]+:/;
  let [own, isOwn] = ["", false];
  for (const part of code.split(/^(?=\/\/ )/m)) {
    const file = part.slice("// ".length, part.indexOf("\n"));
    if (file in output.inputs) isOwn = !notOwn.test(file) && relative(SDK, file).startsWith("..");
    own += isOwn ? part : " ".repeat(part.length);
  }
  return own;
}

export class Program {
  /** @type {Node[]} All nodes, each after its parent. */
  nodes = [];
  /** @type {Map<Node, Map<string, Variable>>} */
  #scopes = new Map();
  /** @type {Map<Node, Map<string | undefined, Node[]>>} The expressions that are assigned to the members of each value. */
  #members = new Map();
  /** @type {Map<Node, Node>} */
  #values = new Map();

  /** @param {import("./gaps.js").Bundle} bundle */
  constructor(bundle) {
    this.root = parse(ownCode(bundle), { ecmaVersion: "latest", sourceType: "module" });
    this.nodes.push(this.root);
    for (const parent of this.nodes) {
      const children = Object.entries(parent).flatMap(([key, child]) => (key === "parent" ? [] : child));
      for (const child of children) if (child?.type) this.nodes.push(Object.assign(child, { parent }));
    }
    this.nodes.sort((one, other) => one.start - other.start);

    for (const node of this.nodes) this.#noteDeclaration(node);
    for (const node of this.nodes) if (node.type === "AssignmentExpression") this.#noteAssignment(node);
    // These values were found before all assignments were known.
    this.#values.clear();
  }

  /** @param {Node} node */
  #noteDeclaration(node) {
    const isBlock = (/** @type {Node} */ { type }) => /^(Program|BlockStatement|For.*|SwitchStatement)$/.test(type);

    if (node.type === "VariableDeclarator") {
      const { kind, parent: loop } = node.parent;
      const scope = above(node, kind === "var" ? isFunction : isBlock) ?? this.root;
      const isOfLoop = loop.type === "ForOfStatement";
      this.#declare(scope, node.id, () => (isOfLoop ? elementOf(this.valueOf(loop.right)) : this.valueOf(node.init)));
    }
    if (node.type === "CatchClause") this.#declare(node, node.param, () => undefined);
    if (isFunction(node) || isClass(node))
      this.#declare(node.type.endsWith("Declaration") ? above(node, isBlock) : node, node.id, () => node);

    // The parameters of a CommonJS module stand for its objects `exports` and `module`.
    const isModule = node.parent?.parent?.parent?.callee?.name === "__commonJS";
    for (const param of node.params ?? []) this.#declare(node, param, () => (isModule ? param : undefined));
  }

  /** @type {(scope: Node, pattern: Node, source: () => Node) => void} */
  #declare(scope, pattern, source) {
    if (pattern?.type === "Identifier") {
      const names = this.#scopes.getOrInsert(scope, new Map());
      names.getOrInsert(pattern.name, { id: pattern, sources: [] }).sources.push(source);
    }
    if (pattern?.type === "AssignmentPattern") this.#declare(scope, pattern.left, source);
    if (pattern?.type === "RestElement") this.#declare(scope, pattern.argument, () => undefined);

    for (const element of pattern?.elements ?? []) this.#declare(scope, element, () => undefined);
    for (const property of pattern?.properties ?? [])
      this.#declare(scope, property.value ?? property, () => this.#memberOf(source(), keyOf(property)));
  }

  /** @param {Node} assignment */
  #noteAssignment({ left, right }) {
    if (left.type === "Identifier") this.variableOf(left)?.sources.push(() => this.valueOf(right));

    const owner = left.type === "MemberExpression" && this.valueOf(left.object);
    if (owner) this.#members.getOrInsert(owner, new Map()).getOrInsert(keyOf(left), []).push(right);
  }

  /** @type {(name: Node) => Variable | undefined} */
  variableOf(name) {
    const scope = above(name, (node) => Boolean(this.#scopes.get(node)?.has(name.name)));
    return this.#scopes.get(scope)?.get(name.name);
  }

  /**
   * The body of a class stands for its instances, and the program for the global object.
   * @type {(expression: Node) => Node}
   */
  valueOf(expression) {
    if (expression && !this.#values.has(expression)) {
      // A cycle finds no value.
      this.#values.set(expression, undefined);
      this.#values.set(expression, this.#evaluate(expression));
    }
    return this.#values.get(expression);
  }

  /** @type {(node: Node) => Node} */
  #evaluate(node) {
    switch (node.type) {
      case "Identifier":
        if (node.name === "globalThis") return this.root;
        return this.variableOf(node)?.sources.reduce((found, source) => found ?? source(), undefined);
      case "ThisExpression": {
        const isMethod = (/** @type {Node} */ { type }) => /^(Function|PropertyDefinition)/.test(type);
        const method = above(node, isMethod);
        const member = isFunction(method) ? method.parent : method;
        if (!member?.key) return undefined;
        return member.static ? member.parent.parent : member.parent;
      }
      case "MemberExpression":
        return this.#memberOf(this.valueOf(node.object), keyOf(node));
      case "CallExpression":
        return this.#resultOf(node);
      case "NewExpression":
        return /^(Array|(Weak)?(Map|Set))$/.test(node.callee.name) ? node : this.#instanceOf(node.callee);
      case "LogicalExpression":
        return this.valueOf(node.left) ?? this.valueOf(node.right);
      case "AssignmentExpression":
      case "AwaitExpression":
      case "ChainExpression":
        return this.valueOf(node.right ?? node.argument ?? node.expression);
      default:
        return /^(Array|Object|Class|.*Function)Expression$/.test(node.type) ? node : undefined;
    }
  }

  /** @type {(callee: Node) => Node} */
  #instanceOf(callee) {
    const value = this.valueOf(callee);
    return isClass(value) ? value.body : undefined;
  }

  /** @type {(call: Node) => Node} */
  #resultOf(call) {
    const { callee, arguments: [first] = [] } = call;
    if (callee.name === "__toESM") return this.valueOf(first);
    if (callee.name === "__commonJS" || (callee.object?.name === "Object" && keyOf(callee) === "create")) return call;

    const called = this.valueOf(callee);
    if (called?.callee?.name === "__commonJS") {
      const [exports, module] = called.arguments[0].properties[0].value.params;
      return this.#memberOf(module, "exports") ?? exports;
    }
    if (isFunction(called)) {
      const returned = called.expression ? called.body : called.body.body.at(-1)?.argument;
      return this.valueOf(returned);
    }

    const owner = ELEMENT_METHODS.includes(keyOf(callee) ?? "") && this.valueOf(callee.object);
    return /^(Array|New)Expression$/.test(owner?.type) ? elementOf(owner) : undefined;
  }

  /** @type {(owner: Node, key: string | undefined) => Node} */
  #memberOf(owner, key) {
    if (!owner) return undefined;
    if (key === undefined || owner.of || (owner.type === "ArrayExpression" && /^\d/.test(key))) return elementOf(owner);

    const ofClass = (isClass(owner) ? owner.body : owner.type === "ClassBody" ? owner : undefined)?.body;
    const members = owner.properties ?? ofClass?.filter((/** @type {Node} */ own) => own.static === isClass(owner));
    const declared = members?.find((/** @type {Node} */ member) => keyOf(member) === key)?.value;

    const expressions = [declared, ...(this.#members.get(owner)?.get(key) ?? [])];
    const found = expressions.reduce((value, expression) => value ?? this.valueOf(expression), undefined);
    // The default import of a CommonJS module is the whole module.
    return found ?? (key === "default" && !declared ? owner : undefined);
  }
}
