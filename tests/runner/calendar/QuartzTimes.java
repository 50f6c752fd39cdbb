import java.util.Date;
import java.util.Scanner;
import java.util.TimeZone;
import org.quartz.CronExpression;

/** For each expression on standard input, prints its next args[1] fire times after args[0], in Unix milliseconds. */
public class QuartzTimes {
    public static void main(String[] args) throws Exception {
        TimeZone.setDefault(TimeZone.getTimeZone("UTC"));
        for (Scanner input = new Scanner(System.in); input.hasNextLine(); System.out.println()) {
            CronExpression cron = new CronExpression(input.nextLine());
            Date time = new Date(Long.parseLong(args[0]));
            for (int i = Integer.parseInt(args[1]); i > 0 && (time = cron.getTimeAfter(time)) != null; i--) {
                System.out.print(time.getTime() + " ");
            }
        }
    }
}
