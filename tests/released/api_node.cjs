// Prints the public API of client/node for api.py, as an application finds it in the installed package.

const { execFileSync } = require("node:child_process");
const fs = require("node:fs");
const { createRequire } = require("node:module");
const path = require("node:path");

const NAME = "larder-cache";
const TOOLS = path.resolve("target/client-node");

const print = (item, fact) => console.log(`node ${item}: ${fact}`);

function printEntryPoints(folder) {
  const load = createRequire(path.join(folder, "main.cjs"));
  const installed = path.join(folder, "node_modules", NAME);
  print("package", `runs on Node.js ${load(path.join(installed, "package.json")).engines.node}`);
  for (const name of Object.keys(load(NAME))) print(name, `exported to require("${NAME}")`);
  const script = `console.log(JSON.stringify(Object.keys(await import("${NAME}"))))`;
  for (const name of JSON.parse(execFileSync("node", ["--input-type=module", "--eval", script], { cwd: folder }))) {
    // Node.js adds these, depending on its version.
    if (!["default", "__esModule", "module.exports"].includes(name)) print(name, `exported to import("${NAME}")`);
  }
  for (const [name, value] of Object.entries(load(path.join(installed, "dist/options.js")).DEFAULTS)) {
    print(`CacheOptions.${name}`, `defaults to ${typeof value === "function" ? "a function" : value === JSON ? "JSON" : JSON.stringify(value)}`);
  }
}

function printTypes(folder) {
  const ts = require(path.join(TOOLS, "node_modules/typescript"));
  const main = path.join(folder, "main.mts");
  fs.writeFileSync(main, `export * from "${NAME}";`);
  const program = ts.createProgram([main], { strict: true, module: ts.ModuleKind.Node16, target: ts.ScriptTarget.ES2022, types: [] });
  const checker = program.getTypeChecker();
  const text = (type) => checker.typeToString(type, undefined, ts.TypeFormatFlags.NoTruncation);
  const flagsOf = (declaration) => ts.getCombinedModifierFlags(declaration);
  const isPublic = (declaration) =>
    declaration?.getSourceFile().fileName.startsWith(folder) &&
    !(flagsOf(declaration) & ts.ModifierFlags.NonPublicAccessibilityModifier) &&
    !(declaration.name && ts.isPrivateIdentifier(declaration.name));
  // Each member of a union has its own line, so that a parameter or an option may accept more types later.
  const alternatives = (type) => (type.isUnion() ? type.types : [type]).map(text);

  function printSignature(item, signature) {
    const generics = signature.typeParameters?.map((parameter) => parameter.symbol.declarations[0].getText());
    print(item, `${generics ? `<${generics.join(", ")}> ` : ""}returns ${text(signature.getReturnType())}`);
    for (const [index, parameter] of signature.parameters.entries()) {
      const isRest = ts.isRestParameter(parameter.valueDeclaration);
      const name = `${isRest ? "..." : ""}#${index + 1}`;
      for (const type of alternatives(checker.getTypeOfSymbol(parameter))) print(item, `${name} accepts ${type}`);
      if (!isRest && !checker.isOptionalParameter(parameter.valueDeclaration)) print(item, `requires ${name}`);
    }
  }

  function printClass(name, symbol) {
    const type = checker.getDeclaredTypeOfSymbol(symbol);
    print(name, flagsOf(symbol.valueDeclaration) & ts.ModifierFlags.Abstract ? "abstract class" : "class");
    for (let [base] = type.getBaseTypes(); base; [base] = base.getBaseTypes() ?? []) print(name, `extends ${text(base)}`);
    print(`${name}.constructor`, "exists");
    for (const signature of checker.getTypeOfSymbol(symbol).getConstructSignatures()) {
      if (isPublic(signature.declaration)) printSignature(`${name}.constructor`, signature);
    }
    for (const member of type.getProperties()) {
      if (!isPublic(member.valueDeclaration)) continue;
      const memberType = checker.getTypeOfSymbol(member);
      const signatures = memberType.getCallSignatures();
      for (const signature of signatures) printSignature(`${name}.${member.name}`, signature);
      if (signatures.length === 0) print(`${name}.${member.name}`, `has type ${text(memberType)}`);
    }
  }

  // Applications supply the values of all exported interfaces, so a new member must be optional.
  function printInterface(name, symbol) {
    print(name, "type");
    for (const member of checker.getDeclaredTypeOfSymbol(symbol).getProperties()) {
      for (const type of alternatives(checker.getTypeOfSymbol(member))) print(`${name}.${member.name}`, `accepts ${type}`);
      if (!(member.flags & ts.SymbolFlags.Optional)) print(name, `requires ${member.name}`);
    }
  }

  for (const exported of checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(main)))) {
    const symbol = exported.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
    if (symbol.flags & ts.SymbolFlags.Class) printClass(exported.name, symbol);
    else if (symbol.flags & ts.SymbolFlags.Type) printInterface(exported.name, symbol);
    else print(exported.name, `has type ${text(checker.getTypeOfSymbol(symbol))}`);
  }
}

fs.mkdirSync(TOOLS, { recursive: true });
const folder = fs.realpathSync(fs.mkdtempSync(path.join(TOOLS, "api.")));
try {
  // The compiler reports errors on stderr, which is inherited.
  const options = { encoding: "utf8", stdio: ["ignore", "pipe", "inherit"] };
  const tarball = execFileSync("client/node/pack", [folder], options).trim();
  fs.writeFileSync(path.join(folder, "package.json"), '{ "private": true }');
  execFileSync("npm", ["install", "--prefer-offline", "--no-audit", "--no-fund", "--loglevel=error", tarball], { ...options, cwd: folder });
  printEntryPoints(folder);
  printTypes(folder);
} finally {
  fs.rmSync(folder, { recursive: true });
}
