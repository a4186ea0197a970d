// Makes a client ask for leases of an hour instead of 2 s, so that a stalled machine does not lose them.

module.exports = (client) => {
  const send = client.sendCommand;
  client.sendCommand = function (command, ...rest) {
    const args = command.args ?? command;
    if (args.at(-1) === "2000") args[args.length - 1] = "3600000";
    return send.call(this, command, ...rest);
  };
  return client;
};
